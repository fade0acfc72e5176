// Keeps the fields for the prefix and the search in step with the address.

import { currentView, navigate, onNavigate } from "./address.js";
import { $ } from "./dom.js";
import { visible } from "./format.js";

/** Debounces the fields. */
const TYPING_MS = 300;

export function offerFilter() {
  const [prefix, search] = [$("feed-prefix"), $("feed-search")];
  let timer;
  let isEditing = false; // One edit is one entry in the browser's history, however often the user pauses.

  const show = () => {
    const view = currentView();
    clearTimeout(timer);
    isEditing = false;
    // An assignment would interrupt the word that a phone's keyboard is composing.
    if (prefix.value !== view.prefix) prefix.value = view.prefix;
    if (search.value !== view.search) search.value = view.search;
    $("feed-title").textContent = visible(titleOf(view.prefix));
    if (view.search) $("feed-options").setAttribute("aria-expanded", "true");
  };
  const apply = (field) => {
    navigate({ prefix: prefix.value, search: search.value }, { replace: isEditing && field.value !== "" });
  };

  for (const field of [prefix, search]) {
    field.addEventListener("input", () => {
      clearTimeout(timer);
      timer = setTimeout(() => {
        apply(field);
        isEditing = true;
      }, TYPING_MS);
    });
    field.addEventListener("change", () => apply(field));
  }
  $("feed-everywhere").addEventListener("click", () => {
    navigate({ prefix: "" });
    $("feed-body").focus({ preventScroll: true });
  });
  onNavigate(show);
  show();
}

/** A prefix without a final slash is no topic, and must not look like one, because posts do not go there. */
function titleOf(prefix) {
  if (!prefix) return "All records";
  return prefix.endsWith("/") ? prefix.slice(0, -1) || prefix : `${prefix}*`;
}
