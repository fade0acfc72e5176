// Decides what the page opens on: the cluster, or the checks once there is a check or a destination.
// The panels move in the document, so that the keyboard and screen readers follow the order on the screen.

import { $ } from "./dom.js";
import { WRONG } from "./list.js";
import { readsEverything } from "./session.js";

/** `status` is an answer of `/v1/status`. */
export function opensOnCluster({ checks, destinations }) {
  return readsEverything() && !checks.length && !destinations.length;
}

export function arrangePanels() {
  const wide = matchMedia("(min-width: 900px)");
  const wider = matchMedia("(min-width: 1200px)");
  let onCluster = false;
  let hasDown = false;
  const place = () => {
    const columns = onCluster ? forCluster(wide.matches, wider.matches, hasDown) : forChecks(wide.matches);
    const focused = document.activeElement;
    for (const [column, panels] of Object.entries(columns)) fill($(column), panels.map($));
    if (focused instanceof HTMLElement) focused.focus({ preventScroll: true });
  };
  document.addEventListener("dayfly-status", (event) => {
    const { body } = /** @type {CustomEvent} */ (event).detail;
    if (body) {
      onCluster = opensOnCluster(body);
      hasDown = body.machines.some(({ state }) => WRONG.includes(state));
    }
    document.body.dataset.opens = onCluster ? "cluster" : "checks";
    place();
  });
  for (const query of [wide, wider]) query.addEventListener("change", place);
  if (readsEverything()) document.body.dataset.opens = "unknown";
  place();
}

function forCluster(isWide, hasThreeColumns, hasDown) {
  const side = ["posting", "propagation", "values", "later", "steps", "files", "videos"];
  if (!isWide) return { stage: ["machines", "cluster"], side };
  if (hasDown) return { stage: ["cluster"], watched: ["machines"], side };
  if (hasThreeColumns) return { stage: ["cluster", "machines"], side };
  return { stage: ["cluster"], side: [...side, "machines"] };
}

function forChecks(isWide) {
  const watched = ["steps", "checks"];
  const side = ["account", "posting", "values", "later", "files", "videos", "cluster", "propagation"];
  if (isWide) side.unshift("machines", "destinations");
  else watched.push("machines", "destinations");
  return { watched, side };
}

/** Put the panels at the top of a column. One that is in its place keeps its scroll position and selection. */
function fill(column, panels) {
  panels.forEach((panel, at) => {
    if (column.children[at] !== panel) column.insertBefore(panel, column.children[at] ?? null);
  });
}
