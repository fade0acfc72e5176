// What the row of a series adds to its newest value: its age, the number of values, and a plot.
// Only rows on the screen ask the node.

import { ask } from "./ask.js";
import { duration, plural } from "./format.js";
import { drawPlot, numberIn } from "./plot.js";

/** How often to ask after a new value, and without one: older values expire or are retracted. */
const ASK_MS = { changed: 1000, quiet: 15_000 };
/** The node reads every value for a plot, so a long series is plotted less often: 10,000 values once a minute. */
const PLOT_MS_PER_VALUE = 6;

/** Return the node's entry for a name in `/v1/series`, or undefined. With `brief`, its texts are cut. */
export async function listed(name, { brief = false } = {}) {
  const { series: [first] } = await ask(`/v1/series?${new URLSearchParams({ prefix: name, limit: 1, brief })}`);
  return first?.name === name ? first : undefined;
}

export class Summary {
  constructor(name) {
    this.name = name;
    this.element = document.getElementById("summary").content.firstElementChild.cloneNode(true);
    this.askedAt = this.plottedAt = -Infinity;
    this.points = [];
  }

  show(record, noun, now) {
    Object.assign(this, { record, noun, changed: true });
    const [time, value, last] = [record.time_stamp, numberIn(record), this.points.at(-1)];
    // Until the next plot, one more point stands for all new values.
    if (value !== null && last?.[0] < time) {
      const [, low, high] = last === this.tail ? this.points.pop() : [time, value, value];
      this.points.push((this.tail = [time, Math.min(low, value), Math.max(high, value)]));
    }
    this.#draw(now);
  }

  /** Call it each second while the row is on the screen. */
  async tick(now) {
    this.#age(now);
    if (this.asking || document.hidden || performance.now() - this.askedAt < ASK_MS[this.changed ? "changed" : "quiet"]) return;
    Object.assign(this, { asking: true, changed: false, askedAt: performance.now() });
    try {
      const count = (await listed(this.name, { brief: true }))?.count ?? 0;
      this.element.querySelector(".count").textContent = count ? ` · ${plural(count, this.noun)}` : "";
      if (count < 2 || numberIn(this.record) === null) {
        [this.points, this.plottedAt] = [[], -Infinity];
      } else if (performance.now() - this.plottedAt >= count * PLOT_MS_PER_VALUE) {
        this.plottedAt = performance.now();
        const { points } = await ask(`/v1/plots/${encodeURIComponent(this.name)}`);
        this.points = points.map(({ time_stamp, low, high }) => [time_stamp, low, high]);
      }
      this.#draw(now);
    } catch { /* the header says if the node is gone */ }
    this.asking = false;
  }

  #age(now) {
    const [age, ms] = [this.element.querySelector(".age"), now - this.record.time_stamp];
    const text = ms < 1000 ? "just now" : `${duration(ms - (ms % 1000))} ago`;
    if (age.textContent !== text) age.textContent = text;
  }

  #draw(now) {
    this.#age(now);
    const points = numberIn(this.record) === null ? [] : this.points;
    drawPlot(this.element.querySelector("figure"), points, now);
  }
}
