// What the row of a series adds to its newest value: its age and the number of values.
// Only rows on the screen ask the node.

import { ask } from "./ask.js";
import { $ } from "./dom.js";
import { duration, plural } from "./format.js";

/** How often to ask after a new value, and without one: older values expire or are retracted. */
const ASK_MS = { changed: 1000, quiet: 15_000 };

/** Return the node's entry for a name in `/v1/series`, or undefined. With `brief`, its texts are cut. */
export async function listed(name, { brief = false } = {}) {
  const {
    series: [first],
  } = await ask(`/v1/series?${new URLSearchParams({ prefix: name, limit: "1", brief: String(brief) })}`);
  return first?.name === name ? first : undefined;
}

export class Summary {
  constructor(name) {
    this.name = name;
    this.element = $("summary").content.firstElementChild.cloneNode(true);
    this.askedAt = -Infinity;
  }

  show(record, noun, now) {
    this.record = record;
    this.noun = noun;
    this.changed = true;
    this.#age(now);
  }

  /** Call it each second while the row is on the screen. */
  async tick(now) {
    this.#age(now);
    const pauseMs = this.changed ? ASK_MS.changed : ASK_MS.quiet;
    if (this.asking || document.hidden || performance.now() - this.askedAt < pauseMs) return;
    this.asking = true;
    this.changed = false;
    this.askedAt = performance.now();
    try {
      const count = (await listed(this.name, { brief: true }))?.count ?? 0;
      this.element.querySelector(".count").textContent = count ? ` · ${plural(count, this.noun)}` : "";
    } catch {
      /* the header says if the node is gone */
    }
    this.asking = false;
  }

  #age(now) {
    const [age, ms] = [this.element.querySelector(".age"), now - this.record.time_stamp];
    const text = ms < 1000 ? "just now" : `${duration(ms - (ms % 1000))} ago`;
    if (age.textContent !== text) age.textContent = text;
  }
}
