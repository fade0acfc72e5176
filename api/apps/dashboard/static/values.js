// The panel of values: each series whose newest value is a number, with its plot. The node lists only as many
// as the panel shows, and only those on the screen ask for a plot.

import { ask } from "./ask.js";
import { $ } from "./dom.js";
import { age } from "./format.js";
import { linkToName } from "./history.js";
import { put } from "./list.js";
import { Plot, make, numberIn } from "./plot.js";
import { nameOf } from "./series.js";

/** How many values the panel shows at first, and the most that the node lists at once. */
const SHOWN = { first: 8, most: 1000 };
const TICK_MS = 250;
/** How often to ask after a new value or a retraction, and without one: values also expire. */
const ASK_MS = { changed: 1000, quiet: 5000 };
/**
 * The node goes through every value for a plot, so a long series is plotted less often: 60,000 values once a
 * minute.
 */
const PLOT_MS_PER_VALUE = 1;
const PLOT_POINTS = 120;
const PLOT_TIMEOUT_MS = 60_000;

/** @param {{now: () => number}} node */
export function start(node) {
  const panel = new Panel(node);
  document.addEventListener("dayfly-records", (event) =>
    panel.arrived(/** @type {CustomEvent} */ (event).detail),
  );
  document.addEventListener("dayfly-retracted", () => (panel.changed ||= panel.values.size > 0));
  setInterval(() => panel.tick(), TICK_MS);
  panel.tick();
}

class Panel {
  /** @type {Map<string, Value>} */
  values = new Map();
  limit = SHOWN.first;
  askedAt = -Infinity;
  changed = false;
  asking = false;
  section = $("values");
  list = make("ol", "plain");
  more = make("button", "quiet", "Show more values");
  note = make("p", "muted");

  constructor(node) {
    this.node = node;
    const title = Object.assign(make("h2", "", "Values"), { id: "values-title" });
    this.list.tabIndex = -1;
    this.section.setAttribute("aria-labelledby", title.id);
    this.section.replaceChildren(title, this.list, this.more, this.note);
    this.more.addEventListener("click", () => {
      this.limit = Math.min(SHOWN.most, this.limit * 4);
      this.askedAt = -Infinity;
      this.list.focus({ preventScroll: true }); // the button may go
    });
    this.observer = new IntersectionObserver((changes) => {
      for (const { target, isIntersecting } of changes) {
        const value = this.values.get(target.getAttribute("data-name") ?? "");
        if (value?.element === target) value.onScreen = isIntersecting;
      }
    });
  }

  arrived(records) {
    this.changed ||= records.some(
      (record) => this.values.has(nameOf(record)) || (record.attributes?.series && numberIn(record)),
    );
  }

  async tick() {
    if (document.hidden) return;
    for (const value of this.values.values()) if (value.onScreen) value.tick();
    if (this.asking || performance.now() - this.askedAt < ASK_MS[this.changed ? "changed" : "quiet"]) return;
    Object.assign(this, { asking: true, changed: false, askedAt: performance.now() });
    const page = await ask(`/v1/series?numbers=1&brief=1&partial=1&limit=${this.limit}`).catch(() => null);
    this.asking = false;
    if (page) this.#show(page); // otherwise the values grow older, and the header says that the node is gone
  }

  #show({ series, more }) {
    // A value can expire while the node writes the list.
    const entries = series.filter(({ newest }) => newest);
    const names = new Set(entries.map(({ name }) => name));
    for (const [name, { element }] of this.values) {
      if (names.has(name)) continue;
      this.observer.unobserve(element);
      element.remove();
      this.values.delete(name);
    }
    entries.forEach((entry, at) => (this.values.get(entry.name) ?? this.#add(entry.name, at)).show(entry));
    if (this.section.hidden !== !entries.length) this.section.hidden = !entries.length;
    this.more.hidden = !more || this.limit === SHOWN.most;
    this.note.textContent = more && this.more.hidden ? "Only the first values are listed." : "";
  }

  #add(name, at) {
    const value = new Value(name, this.node);
    this.values.set(name, value);
    this.list.insertBefore(value.element, this.list.children[at] ?? null);
    this.observer.observe(value.element);
    return value;
  }
}

class Value {
  onScreen = false;
  asking = false;
  /** The node's last plot. Until the next, `tail` is one more point that stands for all newer values. */
  plotted = { points: [], unit: "", version: "", at: -Infinity };
  /** @type {?import("./plot.js").Point} */
  tail = null;
  /** The day of the month on which the plot was drawn. At midnight, its times get their date. */
  drawnOn = 0;
  latest = { time_stamp: 0, value: 0, unit: "", count: 0, version: "" };
  plot = new Plot();
  age = make("span", "age");
  current = make("span", "current");

  constructor(name, node) {
    this.name = name;
    this.node = node;
    this.element = make(
      "li",
      "",
      make("h3", "", linkToName(name)),
      this.current,
      this.age,
      this.plot.element,
      this.plot.leftOut,
    );
    this.element.dataset.name = name;
  }

  show({ newest, count }) {
    const [number, version] = [numberIn(newest), `${newest.digest} ${count}`];
    if (!number || version === this.latest.version) return;
    // A tail would keep a retracted value, or mix two units.
    if (newest.time_stamp < this.latest.time_stamp || number.unit !== this.latest.unit) {
      Object.assign(this, {
        plotted: { points: [], unit: number.unit, version: "", at: -Infinity },
        tail: null,
      });
    }
    this.latest = { ...number, time_stamp: newest.time_stamp, count, version };
    this.current.textContent = number.shown;
    this.#age();
    this.#draw();
  }

  /** Call it often while the value is on the screen. */
  async tick() {
    this.#age();
    if (this.drawnOn !== new Date(this.node.now()).getDate()) this.#draw();
    const { count, version } = this.latest;
    if (
      this.asking ||
      count < 2 ||
      version === this.plotted.version ||
      performance.now() - this.plotted.at < count * PLOT_MS_PER_VALUE
    )
      return;
    this.asking = true;
    try {
      const path = `/v1/plots/${encodeURIComponent(this.name)}?points=${PLOT_POINTS}&partial=1`;
      const plot = await ask(path, PLOT_TIMEOUT_MS);
      Object.assign(this, { plotted: { unit: "", ...plot, version, at: performance.now() }, tail: null });
      this.#draw();
    } catch {
      /* the header says if the node is gone */
      this.plotted.at = performance.now() + ASK_MS.quiet;
    }
    this.asking = false;
  }

  #age() {
    put(this.age, age(this.node.now() - this.latest.time_stamp));
  }

  #draw() {
    const { time_stamp, value, unit, count } = this.latest;
    /** @type {import("./plot.js").PlotView} */
    const plotted = count < 2 || unit !== this.plotted.unit ? { points: [] } : this.plotted;
    const points = [...plotted.points];
    const end = points.at(-1)?.time_stamp ?? Infinity;
    if (time_stamp > end) {
      // The panel does not see every value, so only the node's next plot can tell of a gap.
      this.tail ??= { first_at: end, time_stamp, low: Infinity, low_at: 0, high: -Infinity, high_at: 0 };
      this.tail.time_stamp = time_stamp;
      if (value < this.tail.low) Object.assign(this.tail, { low: value, low_at: time_stamp });
      if (value > this.tail.high) Object.assign(this.tail, { high: value, high_at: time_stamp });
      points.push(this.tail);
    }
    this.plot.draw({ ...plotted, points, unit }, this.node.now());
    this.drawnOn = new Date(this.node.now()).getDate();
  }
}
