// A panel that lists named things with their states. A row keeps its element for as long as it is shown, and
// the row that has the focus is never moved or cut off, so a refresh disturbs neither the keyboard nor a
// selection.

import { count, visible } from "./format.js";
import { $, element } from "./dom.js";

/** Until the user asks for all, a list has its bad rows and a few others, within these bounds. */
const ROWS = { least: 6, others: 3, most: 100 };
export const WRONG = ["late", "failed", "down", "failing"];
/** The symbols in index.html. Other states get a dashed ring. */
const MARKS = {
  up: "up",
  late: "suspect",
  failed: "lost",
  down: "lost",
  failing: "lost",
  away: "member",
  waiting: "member",
};
const SVG = "http://www.w3.org/2000/svg";

/** Setting the same text again would end a selection, and make screen readers repeat it. */
export function put(target, text) {
  if (target.textContent !== text) target.textContent = text;
}

/** Move the focus to the panel, or to the records if the panel is gone. */
export function refocus(panel) {
  (panel.checkVisibility() ? panel : $("feed")).focus({ preventScroll: true });
}

export class List {
  /**
   * @param {*} panel the empty section
   * @param {string} title
   * @param {(entry: any, now: number) => string[]} describe returns the state in words, the details, and a
   *   text
   * @param {(row: HTMLElement, entry: any, now: number) => void} extend draws what only this kind of row has
   */
  constructor(panel, title, describe, extend = () => {}) {
    this.panel = panel;
    this.describe = describe;
    this.extend = extend;
    this.rows = new Map();
    this.entries = [];
    this.doubt = "";
    this.now = 0;
    this.all = false;
    this.least = ROWS.least;
    this.held = null; // The row that last had the focus, which a dialog gives back to it.
    this.counts = element("p", { className: "muted counts" });
    this.note = element("p", { className: "result doubt", role: "status" });
    this.list = element("ol", { className: "plain" });
    this.more = element("button", { type: "button", className: "more-rows", onclick: () => this.#toggle() });
    const heading = element("h2", { id: `${panel.id}-title` }, title);
    const scroller = element(
      "div",
      { className: "scroller", role: "group", ariaLabel: `${title}: the list`, tabIndex: 0 },
      this.list,
    );
    panel.append(element("div", { className: "line" }, heading, this.counts), this.note, scroller, this.more);
    panel.classList.add("states");
    panel.setAttribute("aria-labelledby", heading.id);
    panel.tabIndex = -1;
    panel.addEventListener("focusin", ({ target }) => (this.held = target.closest("li")));
  }

  /**
   * `entries` have the bad ones first. `doubt` says why they may be out of date, and then none is shown as
   * up. An entry's `heading` is shown in place of its name.
   */
  show(entries, now, doubt) {
    Object.assign(this, { entries, now, doubt });
    const hadFocus = this.panel.contains(document.activeElement);
    const wrong = entries.filter(({ state }) => WRONG.includes(state)).length;
    const few = Math.min(Math.max(wrong + ROWS.others, this.least), ROWS.most);
    const [rows, seen, counts] = [new Map(), new Map(), new Map()];
    entries.forEach((entry, at) => {
      const state = doubt && ["up", "waiting"].includes(entry.state) ? "unknown" : entry.state;
      counts.set(state, (counts.get(state) ?? 0) + 1);
      seen.set(entry.name, (seen.get(entry.name) ?? 0) + 1); // Two machines can have one name.
      const key = `${seen.get(entry.name)} ${entry.name}`;
      const row = this.rows.get(key);
      if (this.all || at < few || (row && row === this.held))
        rows.set(key, this.#draw(row ?? newRow(), entry, state));
    });
    this.rows = rows;
    arrange(this.list, [...rows.values()]);
    put(this.counts, [...counts].map(([state, n]) => `${count(n)} ${state}`).join(" · "));
    put(this.note, doubt);
    put(this.more, this.all ? "Show fewer" : `Show all ${count(entries.length)}`);
    this.more.hidden = entries.length <= few;
    this.panel.hidden = !entries.length;
    this.panel.toggleAttribute("data-wrong", wrong > 0);
    this.panel.toggleAttribute("data-doubt", Boolean(doubt));
    if (hadFocus && (this.panel.hidden || !this.panel.contains(document.activeElement))) refocus(this.panel);
  }

  #toggle() {
    this.all = !this.all;
    this.show(this.entries, this.now, this.doubt);
  }

  #draw(row, entry, state) {
    const [mark, name, words, about, text] = row.children;
    if (row.dataset.state !== state) {
      row.dataset.state = state;
      row.toggleAttribute("data-wrong", WRONG.includes(state));
      mark.firstChild.setAttribute("href", `#mark-${MARKS[state] ?? "wait"}`);
    }
    const [said, details, more = ""] = this.describe(entry, this.now);
    put(name.firstElementChild ?? name, visible(entry.heading || entry.name)); // `extend` may have made it a link.
    put(words, state === "unknown" ? state : this.doubt ? `was ${said}` : said);
    put(about, visible(details));
    put(text, visible(more));
    this.extend(row, entry, this.now);
    return row;
  }
}

function newRow() {
  const mark = document.createElementNS(SVG, "svg");
  for (const [name, value] of [
    ["class", "mark"],
    ["viewBox", "0 0 16 16"],
    ["aria-hidden", "true"],
  ])
    mark.setAttribute(name, value);
  mark.append(document.createElementNS(SVG, "use"));
  return element(
    "li",
    {},
    mark,
    ...["name", "state", "about", "text"].map((className) => element("span", { className })),
  );
}

/** Moving an element takes the focus from it, so the others move around the focused row. */
function arrange(list, rows) {
  if (rows.length === list.children.length && rows.every((row, at) => row === list.children[at])) return;
  const at = rows.findIndex((row) => row.contains(document.activeElement));
  if (at < 0) return list.replaceChildren(...rows);
  for (const row of Array.from(list.children)) if (row !== rows[at]) row.remove();
  rows[at].before(...rows.slice(0, at));
  rows[at].after(...rows.slice(at + 1));
}
