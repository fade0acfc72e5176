// Follows each node's number of records, to show on the map that a post has arrived or a node has caught up.
//
// A peer reports its count with its pings, some seconds apart. The receipt of a post from this page tells sooner.
// Nodes are remembered by name, because a restart changes the id.

import { count, plural } from "./format.js";

/** How long a gain is shown, and a receipt counts. Even a busy peer has reported by then. */
const GAIN_MS = 8000;
/** Long enough to turn from a terminal to the page. */
const RETURN_MS = 30_000;

export class Counts {
  constructor() {
    this.known = new Map();
    this.lastNews = { text: "", until: 0, name: "" };
  }

  /** Return the count of each node that runs, by name. Call it before a post, for `confirmed`. */
  snapshot() {
    return new Map(
      [...this.known].filter(([, known]) => !known.isAway).map(([name, known]) => [name, known.records]),
    );
  }

  /** Note that the nodes with these names have confirmed a record that was posted after the snapshot. */
  confirmed(names, snapshot, now) {
    for (const name of names) {
      const known = this.known.get(name);
      if (known && snapshot.has(name))
        known.least = { records: snapshot.get(name) + 1, until: now + GAIN_MS };
    }
  }

  /** Return the nodes with their newest `records`, and a `note` that says what has just happened to them. */
  annotate(nodes, now) {
    const names = nodes.map(({ name }) => name);
    const unique = new Set(names.filter((name) => names.indexOf(name) === names.lastIndexOf(name)));
    for (const name of this.known.keys()) if (!names.includes(name)) this.known.delete(name);
    return nodes.map((node) => (unique.has(node.name) ? { ...node, ...this.#follow(node, now) } : node));
  }

  /** Return a sentence about the latest return of a node, for a while. */
  news(now) {
    const { text, until, name } = this.lastNews;
    return now < until && !this.known.get(name)?.isAway ? text : "";
  }

  #follow(node, now) {
    const known = this.known.get(node.name) ?? { records: node.records, id: node.id };
    this.known.set(node.name, known);
    if (node.state === "lost" || node.state === "stopped") {
      known.isAway = true;
      return { had: known.records };
    }
    if (node.records === null) return {};
    if (node.id !== known.id) known.isAway = true; // It has restarted, perhaps between two requests.
    known.id = node.id;
    if (known.isAway && !node.in_sync) return { note: "catching up" };
    if (known.isAway) this.#returned(node, known, now);
    const records = now < known.least?.until ? Math.max(node.records, known.least.records) : node.records;
    if (known.records !== null && records > known.records)
      known.gain = { records: records - known.records, until: now + GAIN_MS };
    known.records = records;
    if (now < known.gain?.until) return { records, note: `+${count(known.gain.records)}` };
    return { records, note: now < known.backUntil ? "caught up" : "" };
  }

  #returned({ name, records }, known, now) {
    const until = now + RETURN_MS;
    let text = `${name} is back, and holds the same records.`;
    if (known.records !== null && records > known.records)
      text = `${name} is back, and fetched what it missed from its peers. It had ${plural(known.records, "record")}, and caught up to ${count(records)}.`;
    this.lastNews = { text, until, name };
    Object.assign(known, { records, isAway: false, least: null, gain: null, backUntil: until });
  }
}
