// Passes on each record that was posted since the page opened, once. A restart of the node breaks the feed,
// so the page then fetches the records again, as far back as it remembers which ones it has passed on. A
// missed record can be that old, because it may have waited on a node that was cut off.

import { ask } from "./ask.js";
import { PRIORITIES, priorityName } from "./format.js";
import { isValue } from "./series.js";
import { PAGE } from "./session.js";

/** Even after a flood, the page looks back this far from the newest record: links and clocks can be slow. */
const OVERLAP_MS = 5 * 60_000;
/** How many records to remember for each priority. So a flood of ordinary ones displaces no urgent one. */
const SEEN_MAX = 5000;
const PAGE_RECORDS = 1000;
const RETRY_MS = 1000;
const TIMEOUT_MS = 30_000;

export class Arrivals {
  openedAt = Date.now();
  monotonicOpenedAt = performance.now();
  newestStamp = 0;
  /** The `newestStamp` at the feed's last gap. Records up to this time may come a second time. */
  stampAtGap = 0;
  wasDown = false;
  /** @type {?number} The time from which records may be missing, until they have been fetched. */
  missedSince = null;
  fetching = new AbortController();
  /** By priority: the time stamps by digest, and the highest one that was forgotten. */
  seen = Object.fromEntries(PRIORITIES.map((name) => [name, { stamps: new Map(), forgotten: 0 }]));

  /**
   * @param {{now: () => number, offsetMs: number}} node
   * @param {(records: Record<string, any>[]) => void} onRecords
   */
  constructor(node, onRecords) {
    this.node = node;
    this.onRecords = onRecords;
  }

  /** Call it when the connection fails. A page that connects at once has missed nothing. */
  down() {
    this.wasDown = true;
  }

  /** Call it when a subscription begins. `hasGap` is true unless it continues from a cursor. */
  subscribed(hasGap) {
    if (hasGap && this.wasDown) {
      const forgotten = Math.max(...Object.values(this.seen).map((seen) => seen.forgotten));
      this.missedSince ??= Math.max(this.#start(), Math.min(forgotten, this.newestStamp - OVERLAP_MS));
      this.stampAtGap = this.newestStamp;
    }
    if (this.missedSince === null) return;
    this.fetching.abort();
    this.fetching = new AbortController();
    this.#fetchMissed(String(Math.floor(this.missedSince)), this.fetching.signal);
  }

  add(records) {
    const fresh = [];
    for (const record of records) {
      const { stamps, forgotten } = this.#seenLike(record);
      if (!isValue(record) || record.time_stamp < this.#start() || stamps.has(record.digest)) continue;
      // A node that restarted empty gets the forgotten records again, also later and over the feed.
      if (record.time_stamp <= Math.min(forgotten, this.stampAtGap)) continue;
      stamps.set(record.digest, record.time_stamp);
      this.newestStamp = Math.min(Math.max(this.newestStamp, record.time_stamp), this.node.now());
      fresh.push(record);
    }
    if (this.missedSince === null) this.#forget(); // Until then, any of them may come again.
    this.onRecords(fresh);
  }

  async #fetchMissed(since, signal) {
    while (!signal.aborted) {
      const page = await fetchPage(since, signal);
      if (page) {
        this.add(page.records);
        if (page.isLast) {
          this.missedSince = null;
          return;
        }
        since = page.next;
      }
      if (!page?.more) await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
    }
  }

  /** Return when the page opened, by the node's clock. */
  #start() {
    // The browser's clock may have been set back since. The monotonic clock shows that, but it may stand
    // still while the computer sleeps, so the earlier time counts.
    const openedAtLatest = Date.now() - (performance.now() - this.monotonicOpenedAt);
    return Math.min(this.openedAt, openedAtLatest) + this.node.offsetMs;
  }

  #seenLike(record) {
    return this.seen[priorityName(record.attributes?.priority) ?? "default"];
  }

  #forget() {
    for (const seen of Object.values(this.seen)) {
      for (const [digest, stamp] of seen.stamps) {
        if (seen.stamps.size <= SEEN_MAX) break;
        seen.stamps.delete(digest);
        seen.forgotten = Math.max(seen.forgotten, stamp);
      }
    }
  }
}

/** Return a page of records, or null if the node is gone or busy. */
async function fetchPage(since, signal) {
  try {
    // A node that is still catching up may get more of the missed records.
    const { ready } = await ask("/v1/node", TIMEOUT_MS);
    const answer = await fetch(`/v1/records?since=${since}&limit=${PAGE_RECORDS}`, { headers: PAGE, signal });
    const page = await answer.json();
    return answer.ok ? { ...page, isLast: ready && !page.more } : null;
  } catch {
    return null;
  }
}
