// A dialog that is open for as long as the address names its subject.

import { addressOf, currentView, navigate, onNavigate } from "./address.js";
import { copies } from "./copy.js";
import { element } from "./dom.js";
import { visible } from "./format.js";
import { put } from "./list.js";

const PAUSE_MS = 2000;
const EXTRA_PAUSE_MS_MAX = 60_000;

/**
 * Add such a dialog to the page.
 * @param {string} id
 * @param {"name" | "check" | "record"} part the part of the address that has the subject
 * @param {(subject: string, closed: AbortSignal) => HTMLElement[]} contentOf called each time that it opens
 */
export function addDialog(id, part, contentOf) {
  const title = element("h2", { id: `${id}-title` });
  const close = element(
    "button",
    { className: "quiet", autofocus: true, onclick: () => dialog.close() },
    "Close",
  );
  const copy = element("button", { className: "quiet" }, "Copy link");
  copies(copy, () => location.origin + addressOf({ ...currentView(), prefix: "", search: "" }));
  const head = element("div", { className: "line" }, title, copy, close);
  const content = element("div");
  // The dialog covers the page's own place for the result of a retraction.
  const result = element("p", { className: "result retraction", role: "status" });
  const body = element("div", { className: "body" }, head, result, content);
  const dialog = element("dialog", { id, className: "detail" }, body);
  dialog.setAttribute("aria-labelledby", title.id);
  // The body fills the dialog, so only the backdrop has the dialog as its target. A drag that merely ends on
  // the backdrop is a click there too.
  let pressed = null;
  dialog.addEventListener("pointerdown", ({ target }) => (pressed = target));
  dialog.addEventListener("click", ({ target }) => {
    if (target === dialog && pressed === dialog) dialog.close();
  });
  dialog.addEventListener("close", () => {
    // The event comes late, so the address may have moved on.
    if (!dialog.open && currentView()[part]) navigate({ [part]: "" });
  });
  document.body.append(dialog);

  let opening = new AbortController();
  const follow = () => {
    const subject = currentView()[part];
    opening.abort();
    opening = new AbortController();
    put(title, visible(subject));
    result.replaceChildren();
    content.replaceChildren(...(subject ? contentOf(subject, opening.signal) : []));
    if (!subject) dialog.close();
    else if (!dialog.open) dialog.showModal();
  };
  onNavigate(follow);
  follow();
}

/**
 * Call `load` now, and then repeatedly while the tab is visible, until `signal` aborts.
 * @param {number} pauseFactor each pause grows by this multiple of the time that the call took
 */
export async function keepLoading(load, signal, pauseFactor = 0) {
  for (let isFirst = true; !signal.aborted; isFirst = false) {
    const start = performance.now();
    if (isFirst || !document.hidden) await load();
    const extraMs = Math.min((performance.now() - start) * pauseFactor, EXTRA_PAUSE_MS_MAX);
    await new Promise((resolve) => setTimeout(resolve, PAUSE_MS + extraMs));
  }
}
