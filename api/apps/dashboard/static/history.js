// The dialog that shows the day of one name: its current value, a plot if it has numbers, and its values, a
// page at a time.

import { currentView, fragmentOf, noteInAddress } from "./address.js";
import { LARGE_TIMEOUT_MS, askAbout } from "./ask.js";
import { Chart } from "./chart.js";
import { addDialog, keepLoading } from "./dialog.js";
import { element, hasSelection } from "./dom.js";
import { filePath, manifestIn } from "./file.js";
import { age, bytes, clock, payload, visible } from "./format.js";
import { put } from "./list.js";
import { make, numberIn } from "./plot.js";
import { mayRetract, retract } from "./retract.js";

const PAGE_VALUES = 100;
/** About one point for each pixel of the widest plot. */
const PLOT_POINTS = 800;
/** The node reads every value for a plot. With this pause, an open dialog takes 5 % of its time. */
const PLOT_PAUSE_FACTOR = 20;
/** With this pause, the list leaves most of a thin link to the alerts. */
const PAGE_PAUSE_FACTOR = 3;
/** A longer text is cut, and links to its record. */
const TEXT_CHARS = 400;

/** @param {{now: () => number}} node */
export function start(node) {
  addDialog("history", "name", (name, closed) => new NameHistory(name, node.now, closed).parts);
}

export function linkToName(name) {
  return element("a", { href: fragmentOf({ name }), ariaHasPopup: "dialog" }, visible(name));
}

class NameHistory {
  /** @type {string[]} The `before` of each page after the first, up to the one that is shown. */
  cursors = [];
  next = "";
  drawn = "";
  hasNumbers = false;
  plotState = "Loading the plot …";
  /** Why the current value and the page are missing. Often the reason is the same, so only one is shown. */
  troubles = { current: "", page: "" };
  /** @type {any} The current value, or null. */
  record = null;
  current = make("p", "current");
  age = make("p", "muted", "Loading …");
  retract = element(
    "button",
    { className: "quiet", hidden: true, onclick: () => this.#retract() },
    "Retract",
  );
  range = make("p", "range muted");
  trouble = element("p", { className: "warning", role: "status" });
  plotNote = element("p", { className: "plot-note", role: "status", hidden: true });
  rows = element("tbody");
  newer = element(
    "button",
    { className: "quiet", onclick: () => this.#turn(this.cursors.slice(0, -1)) },
    "Newer",
  );
  older = element(
    "button",
    { className: "quiet", onclick: () => this.#turn([...this.cursors, this.next]) },
    "Older",
  );
  pager = make("div", "pager", this.newer, this.older);

  constructor(name, now, closed) {
    this.name = name;
    this.now = now;
    const at = Number(currentView().at);
    if (at) this.cursors = [cursorAt(at)];
    this.chart = new Chart(now, at, (time) => {
      noteInAddress({ at: String(time) });
      this.cursors = [cursorAt(time)];
      this.#loadPage();
    });
    const head = element(
      "thead",
      {},
      element("tr", {}, element("th", {}, `Time (${zoneName()})`), element("th", {}, "Value")),
    );
    this.table = element("table", { tabIndex: -1, ariaLabel: "Values, newest first" }, head, this.rows);
    this.list = element("div", { hidden: true }, this.range, this.table, this.pager);
    const plot = [this.plotNote, this.chart.leftOut, this.chart.element];
    this.parts = [this.current, make("div", "age", this.age, this.retract), this.trouble, ...plot, this.list];
    keepLoading(() => this.#loadCurrent(), closed, PAGE_PAUSE_FACTOR);
    keepLoading(() => hasSelection(this.rows) || this.#loadPage(), closed, PAGE_PAUSE_FACTOR);
    keepLoading(() => this.#loadPlot(), closed, PLOT_PAUSE_FACTOR);
  }

  async #turn(cursors) {
    this.cursors = cursors;
    if (!cursors.length) noteInAddress({ at: "" });
    this.newer.disabled = this.older.disabled = true;
    await this.#loadPage();
    this.table.focus({ preventScroll: true });
    this.table.scrollIntoView();
  }

  async #retract() {
    await retract(this.record);
    await Promise.all([this.#loadCurrent(), this.#loadPage(), this.#loadPlot()]);
  }

  /** The list's first value may not be the current one: a delete over ntfy's route leaves the history. */
  async #loadCurrent() {
    const { body, trouble } = await askAbout("series", this.name, {}, LARGE_TIMEOUT_MS);
    this.#showTrouble({ current: trouble });
    put(this.age, body ? `Current value, ${age(this.now() - body.time_stamp)}` : "");
    this.retract.hidden = !body || !mayRetract(body);
    if (body?.digest === this.record?.digest) return;
    this.record = body && { attributes: {}, ...body };
    const number = body && numberIn(body);
    this.current.classList.toggle("number", Boolean(number));
    this.current.replaceChildren(...(number ? [number.shown] : body ? titledContentOf(body) : []));
  }

  #showTrouble(change) {
    const { current, page } = Object.assign(this.troubles, change);
    put(this.trouble, visible(page || current));
  }

  async #loadPage() {
    const before = this.cursors.at(-1);
    const query = { history: 1, limit: PAGE_VALUES, ...(before && { before }) };
    const { body, trouble } = await askAbout("series", this.name, query, LARGE_TIMEOUT_MS);
    if (before !== this.cursors.at(-1)) return;
    const values = body?.records ?? [];
    this.#showTrouble({ page: trouble });
    if (!values.length) put(this.range, "No values are left from that time.");
    else put(this.range, before ? `Values up to ${clock(values[0].time_stamp, this.now())}` : "");
    this.next = body?.next ?? "";
    this.list.hidden = !body;
    this.pager.hidden = !before && !this.next;
    put(this.newer, this.cursors.length > 1 ? "Newer" : "Newest");
    this.newer.disabled = !before;
    this.older.disabled = !this.next;
    this.hasNumbers = values.some(numberIn);
    this.#showPlotState();
    // Drawing the same rows again would take the focus from their links. At midnight, times get their date.
    const key = [new Date(this.now()).getDate(), ...values.map(({ digest }) => digest)].join();
    if (key !== this.drawn) this.rows.replaceChildren(...values.map((value) => rowOf(value, this.now())));
    this.drawn = key;
  }

  async #loadPlot() {
    const { body, trouble } = await askAbout("plots", this.name, { points: PLOT_POINTS }, LARGE_TIMEOUT_MS);
    this.plotState = body ? "" : `The plot could not be loaded. ${trouble}`;
    this.#showPlotState();
    this.chart.draw(body ?? { points: [] });
  }

  #showPlotState() {
    this.plotNote.hidden = !this.hasNumbers || !this.plotState;
    put(this.plotNote, visible(this.plotState));
  }
}

/** Return the `before` of the page that begins with the value of this time. */
function cursorAt(time) {
  return `${time + 1}-00`;
}

function zoneName() {
  return new Intl.DateTimeFormat("en-GB", { timeZoneName: "short" }).formatToParts().at(-1)?.value;
}

function rowOf(record, now) {
  const value = element("td", {}, ...titledContentOf(record));
  return element("tr", {}, element("td", {}, clock(record.time_stamp, now)), value);
}

function titledContentOf(record) {
  const title = record.attributes?.title;
  return [...(title ? [element("strong", {}, visible(title)), "\n"] : []), ...contentOf(record)];
}

function contentOf(record) {
  const { id, raw } = record;
  const file = manifestIn(record);
  if (file)
    return [element("a", { href: filePath(id), download: "" }, visible(file.name)), ` · ${bytes(file.size)}`];
  const text = payload(raw.slice(0, TEXT_CHARS), "auto", { indents: false });
  if (raw.length <= TEXT_CHARS) return [text];
  const href = `/v1/records/${encodeURIComponent(id)}`;
  return [`${text} … `, element("a", { href, target: "_blank" }, "Open the whole record")];
}
