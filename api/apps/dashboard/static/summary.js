// What the row of a series adds to its newest value: its age and the number of values.
// Only rows on the screen ask the node.

import { fragmentOf } from "./address.js";
import { $ } from "./dom.js";
import { age, plural } from "./format.js";
import { put } from "./list.js";
import { listed } from "./names.js";

/** How often to ask after a new value, and without one: older values expire or are retracted. */
const ASK_MS = { changed: 1000, quiet: 15_000 };

export class Summary {
  constructor(name) {
    this.name = name;
    this.element = $("summary").content.firstElementChild.cloneNode(true);
    this.link = this.element.querySelector("a");
    this.link.href = fragmentOf({ name });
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
      put(this.link, plural(count, this.noun));
      this.element.querySelector(".count").hidden = !count;
    } catch {
      /* the header says if the node is gone */
    }
    this.asking = false;
  }

  #age(now) {
    put(this.element.querySelector(".age"), age(now - this.record.time_stamp));
  }
}
