// The list of topics with their unread counts. The browser remembers which records it has shown, not a time
// or a cursor: a record may arrive long after its time stamp, and cursors end with a restart.

import { addressOf, navigate, onNavigate } from "./address.js";
import { ask } from "./ask.js";
import { $ } from "./dom.js";
import { count, plural, visible } from "./format.js";

const KEY = "dayfly.read";
/** How many keys the node sends for a topic. */
const KEYS_MAX = 100;
const TICK_MS = 250;
/**
 * The pause after an answer is a multiple of the time that it took, which spares a busy node and a slow
 * network.
 */
const PAUSE = { leastMs: 500, factor: 20, mostMs: 30_000 };

/**
 * Return how many of the keys are unread. Keys before a full list of read ones had only dropped out of it.
 * Pure.
 */
function unreadOf(latest, read = []) {
  const [known, floor] = [new Set(read), read.length < KEYS_MAX ? "" : read[0]];
  return latest.filter((key) => key > floor && !known.has(key)).length;
}

export class Topics {
  /**
   * @param {import("./feed.js").Feed} feed
   * @param {(totals: {records: number, next_expiry: ?number}) => void} onTotals
   */
  constructor(feed, onTotals) {
    this.feed = feed;
    this.onTotals = onTotals;
    this.topics = [];
    this.more = false;
    this.stale = false;
    this.nextAt = 0;
    this.read = load();
    this.items = new Map(); // by prefix
    setInterval(() => this.#tick(), TICK_MS);
    $("topics-read").addEventListener("click", () => {
      this.#markRead(this.topics);
      $("topics-list").querySelector("a").focus();
    });
    addEventListener("storage", ({ key }) => {
      if (key !== KEY) return;
      this.read = load();
      this.#draw();
    });
    onNavigate(() => this.#draw());
    this.#draw();
  }

  /** Records have come or gone. */
  changed() {
    this.stale = true;
  }

  #tick() {
    if (document.hidden) return;
    if (this.stale && !this.asking && performance.now() >= this.nextAt) this.#ask();
    // "All records" reads only the records without a topic, or it would clear every count as the page opens.
    const open = this.topics.find(({ prefix }) => prefix === this.feed.prefix);
    if (open && this.feed.showsNewest() && document.hasFocus() && this.#unread(open)) this.#markRead([open]);
  }

  async #ask() {
    const start = performance.now();
    this.asking = true;
    this.stale = false;
    let pauseMs = 5000;
    try {
      const { topics, more, ...totals } = await ask("/v1/topics?partial=1", PAUSE.mostMs);
      pauseMs = Math.min(PAUSE.mostMs, Math.max(PAUSE.leastMs, (performance.now() - start) * PAUSE.factor));
      this.topics = topics;
      this.more = more;
      this.total = totals.records;
      this.onTotals(totals);
      this.#draw();
    } catch {
      /* the header says if the node is gone */
      this.stale = true;
    }
    this.asking = false;
    this.nextAt = performance.now() + pauseMs;
  }

  #unread({ prefix, latest }) {
    return unreadOf(latest, this.read.get(prefix));
  }

  #markRead(topics) {
    for (const { prefix, latest } of topics) {
      this.read.delete(prefix); // the topics read longest ago come first, and are forgotten first
      this.read.set(prefix, latest);
    }
    save(this.read);
    this.#draw();
  }

  #draw() {
    const counted = this.topics.map((topic) => {
      const unread = this.#unread(topic);
      return { ...topic, unread, atLeast: unread === KEYS_MAX && topic.records > KEYS_MAX };
    });
    // "All" has no badge, because it would be read as the number of records.
    const all = { prefix: "", records: this.total ?? 0, unread: 0, atLeast: false };
    const shown = [all, ...counted.filter(({ prefix }) => prefix)];
    const prefixes = new Set(shown.map(({ prefix }) => prefix));
    for (const [prefix, item] of this.items) {
      if (prefixes.has(prefix)) continue;
      if (item.contains(document.activeElement)) this.items.get("").firstChild.focus();
      item.remove();
      this.items.delete(prefix);
    }
    shown.forEach(({ prefix, records, unread, atLeast }, at) => {
      const item = this.items.get(prefix) ?? this.#add(prefix, at);
      const [link, badge] = [item.firstChild, item.querySelector(".unread")];
      const isOpen = prefix === this.feed.prefix;
      if (isOpen && link.ariaCurrent !== "true")
        $("topics").scrollLeft =
          item.getBoundingClientRect().left - $("topics-list").getBoundingClientRect().left - 96;
      link.setAttribute("aria-current", String(isOpen));
      link.title = `${prefix ? `${visible(prefix)}: ` : ""}${plural(records, "record")}`;
      badge.hidden = !unread;
      badge.firstChild.textContent = `${count(unread)}${atLeast ? "+" : ""}`;
    });
    $("topics-read").hidden = !shown.some(({ unread }) => unread);
    $("topics-note").textContent = this.more ? "Only the latest topics are listed." : "";
  }

  #add(prefix, at) {
    const item = $("topic").content.firstElementChild.cloneNode(true);
    item.querySelector(".name").textContent = prefix ? visible(prefix.slice(0, -1) || prefix) : "All";
    item.firstChild.href = addressOf({ prefix });
    item.firstChild.addEventListener("click", (event) => {
      if (event.ctrlKey || event.metaKey || event.shiftKey) return;
      event.preventDefault();
      navigate({ prefix, search: "" });
      $("feed-body").scrollTop = 0;
    });
    this.items.set(prefix, item);
    return $("topics-list").insertBefore(item, $("topics-list").children[at] ?? null);
  }
}

const STORED = { version: 1, topicsMax: 400 };

function load() {
  try {
    const { version, topics } = JSON.parse(localStorage.getItem(KEY) ?? "{}");
    if (version === STORED.version) return new Map(topics.filter(([, keys]) => Array.isArray(keys)));
  } catch {
    /* nothing is stored, or this browser stores nothing */
  }
  return new Map();
}

function save(read) {
  try {
    localStorage.setItem(
      KEY,
      JSON.stringify({ version: STORED.version, topics: [...read].slice(-STORED.topicsMax) }),
    );
  } catch {
    /* then all is unread again after a reload */
  }
}
