// On a narrow screen the page shows one view at a time. `data-in` names a panel's view, and reader.css hides
// the others.
// The view of the records begins with those panels of the status that have something wrong.

import { $ } from "./dom.js";

export function offerViews() {
  const buttons = [...$("views").children];
  const show = (view) => {
    if (document.body.dataset.view === view) return;
    document.body.dataset.view = view;
    for (const button of buttons) button.setAttribute("aria-current", String(button.dataset.view === view));
    scrollTo(0, 0);
  };
  const update = () => {
    for (const button of buttons) {
      // "cluster" also has the header's details and the login, so it always stays.
      const { view } = button.dataset;
      button.hidden = view !== "cluster" && !document.querySelector(`[data-in="${view}"]:not([hidden])`);
    }
    if (buttons.some(({ hidden, dataset }) => hidden && dataset.view === document.body.dataset.view))
      show(buttons.find(({ hidden }) => !hidden).dataset.view);
    buttons.at(-1).lastChild.textContent = $("cluster-nodes").hidden ? "Node" : "Cluster";
  };
  for (const button of buttons) button.addEventListener("click", () => show(button.dataset.view));
  const observer = new MutationObserver(update);
  for (const panel of document.querySelectorAll("[data-in]"))
    observer.observe(panel, { attributeFilter: ["hidden"] });
  update();
  // A file can be dropped or pasted in any view, and its result must be seen.
  new MutationObserver((changes) => {
    if (!changes.some(({ addedNodes }) => addedNodes.length)) return;
    show("files");
    $("uploads").firstElementChild?.scrollIntoView({ block: "nearest" });
  }).observe($("uploads"), { childList: true });
  for (const button of [$("feed-options"), $("post-open")])
    button.addEventListener("click", () =>
      button.setAttribute("aria-expanded", String(button.ariaExpanded !== "true")),
    );
  $("post-open").addEventListener(
    "click",
    () => $("post-open").ariaExpanded === "true" && $("post-raw").focus(),
  );
}
