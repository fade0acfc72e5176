// Helpers to find and make elements.

/**
 * Return the element with this id, which the page must have. Only the HTML says what kind of element it is.
 * @type {(id: string) => any}
 */
export const $ = (id) => document.getElementById(id);

/** Return a new element with these properties and children. */
export function element(name, properties = {}, ...children) {
  const made = Object.assign(document.createElement(name), properties);
  made.append(...children);
  return made;
}

/** Return whether the user has selected text in this element. */
export function hasSelection(parent) {
  const selection = getSelection();
  return selection?.type === "Range" && selection.containsNode(parent, true);
}
