// What only the row of a check has: the link to its runs, the strip of its results, and the buttons that
// pause, resume or end it.

import { ActionDialog } from "./action.js";
import { fragmentOf, navigate } from "./address.js";
import { clock, visible } from "./format.js";
import { element } from "./dom.js";
import { lateText, timeline } from "./runs.js";
import { offers } from "./session.js";

const RESULTS = 10;

/** Return the `extend` of the list in `panel`. `refresh` is called after each request. */
export function checkControls(panel, refresh) {
  const dialog = new ActionDialog("check", panel, refresh);
  return (row, check, now) => {
    if (!row.querySelector(".strip")) {
      linkRow(row, check.name);
      const button = () =>
        element("button", {
          type: "button",
          className: "quiet",
          onclick: ({ target }) => dialog.open(target.textContent, check.name),
        });
      row.append(
        element("span", { className: "strip", role: "img" }),
        element("span", { className: "actions" }, button(), button()),
      );
    }
    drawStrip(row.querySelector(".strip"), check, now);
    const actions = row.lastChild;
    actions.hidden = !offers("retract", check.name);
    [check.state === "paused" ? "Resume" : "Pause", "End"].forEach((verb, at) => {
      if (actions.children[at].textContent !== verb)
        Object.assign(actions.children[at], {
          textContent: verb,
          ariaLabel: `${verb} ${visible(check.name)}`,
        });
    });
  };
}

/** Let a click anywhere in the row open the runs. The name is a link, for the keyboard and for a new tab. */
function linkRow(row, name) {
  const link = element("a", { href: fragmentOf({ check: name }), ariaHasPopup: "dialog" }, visible(name));
  row.querySelector(".name").replaceChildren(link);
  row.addEventListener("click", (event) => {
    const isSelecting = event.target !== link && !getSelection()?.isCollapsed;
    if (event.target.closest("button") || event.ctrlKey || event.metaKey || isSelecting) return;
    event.preventDefault();
    navigate({ check: name });
  });
}

function drawStrip(strip, check, now) {
  // The row itself shows whether the check is late now.
  const ended = check.late_periods.filter(({ until }) => until !== null);
  const results = timeline(check.results, ended).slice(-RESULTS);
  const key = JSON.stringify([results, new Date(now).getDate()]);
  if (strip.dataset.key === key) return;
  strip.dataset.key = key;
  strip.ariaLabel = `Last results, oldest first: ${results.map(({ result }) => result).join(", ") || "none"}`;
  const unused = Array.from({ length: RESULTS - results.length }, () => element("i"));
  strip.replaceChildren(
    ...unused,
    ...results.map((each) => {
      const title =
        each.result === "late" ? lateText(each, now) : `${each.result}, ${clock(each.time_stamp, now)}`;
      return element("i", { className: each.result, title });
    }),
  );
}
