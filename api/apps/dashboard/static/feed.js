// The list of records, newest first. The WebSocket brings new records, which are drawn in batches if
// they are many. The node is asked for older ones when the user scrolls down, and for all that match a
// search. A series has one row, with its newest value, except in a search. ntfy's "clear" and "delete" have
// no row.

import { currentView, onNavigate } from "./address.js";
import { $, hasSelection } from "./dom.js";
import { RowView } from "./row.js";
import { count, plural } from "./format.js";
import { Gone } from "./gone.js";
import { sentence } from "./job.js";
import { put } from "./list.js";
import { currentOf } from "./names.js";
import { numberIn } from "./plot.js";
import { Search } from "./search.js";
import { isNewer, isValue, nameOf } from "./series.js";
import { PAGE as FROM_PAGE } from "./session.js";

/** How many rows to keep while new records arrive at the top. */
const ROWS_MAX = 500;
/** How many rows there can be after scrolling down. They need at most 100 MB. */
const SCROLLED_ROWS_MAX = 5000;
/** How many older records to load at once. */
const PAGE = 100;
/**
 * How many rows to make in one animation frame. They take about 5 ms, a third of a frame. Others wait for the
 * next frame.
 */
const ROWS_PER_FRAME = 60;
/** The time between two batches in a stream of records. Moving a full list in every frame takes a whole core. */
const BATCH_MS = 250;
/** The shortest time between two announcements to screen readers. */
const SAY_MS = 5000;
const TICK_MS = 1000;
/** The pause before a page that failed is requested again. */
const RETRY_MS = 1000;
/** After these statuses, the same request would fail again. */
const FINAL = [400, 403];
/** The bar that shows a record's remaining time is animated only up to this TTL. */
const ANIMATED_TTL_MS = 300_000;

export class Feed {
  /**
   * @param {{now: () => number, offsetErrorMs: number, nameOf: (source: string) => string}} node
   *   gives the node's time and the names of peers
   */
  constructor(node) {
    this.node = node;
    this.entries = []; // newest first
    this.waiting = []; // new records without a row yet
    this.held = []; // records that wait for the next batch, or while the list is paused or scrolled down
    this.byDigest = new Map(); // of all records in these three lists
    this.newest = new Map(); // by name: the entry of the newest value in these lists
    this.shown = new Map(); // by name: the entry with the row, which is older while the list stands still
    this.older = null; // the cursor before which the older records begin, or null if there are none
    this.request = null; // an AbortController while older records are loaded
    this.gone = new Gone();
    this.unsure = new Set(); // names whose current value is still to be asked for
    this.isFallingBack = false;
    this.batching = false; // whether a batch was drawn within BATCH_MS
    this.batchDue = false; // whether records have come or gone since then
    this.paused = false;
    this.pressed = false; // whether a pointer is down in the list
    this.selected = false; // whether text in the list is selected
    this.atTop = true;
    this.caughtUpAt = Infinity;
    this.unsaid = 0;
    this.form = "auto";
    this.prefix = currentView().prefix;
    this.phrase = currentView().search;
    this.search = this.phrase ? new Search(this.phrase) : null;
    this.loaded = false; // whether the first page has come
    this.failed = false; // whether the last request for a page failed
    this.incomplete = false; // whether the node has warned that it may lack records
    this.rows = $("rows");
    this.onScreen = new Set();
    this.#observe();
    this.#controls();
    onNavigate(() => this.#filter());
    document.addEventListener("dayfly-undone", (event) =>
      this.#fallBack(/** @type {CustomEvent} */ (event).detail),
    );
    setInterval(() => this.#tick(), TICK_MS);
    setInterval(() => this.#say(), SAY_MS);
  }

  /**
   * The subscription to new records has begun. Records with an older time stamp did not come directly.
   * @param {boolean} again whether records may be missing, so that the list has to be loaded again
   */
  subscribed(again) {
    this.caughtUpAt = this.node.now() - this.node.offsetErrorMs - 50;
    if (again || !this.loaded) this.#reload();
    else this.#watchEnd();
  }

  /** Whether the user sees the newest records under the prefix, and new ones as they come. */
  showsNewest() {
    return this.loaded && !this.search && !this.#holds();
  }

  add(records) {
    const now = this.node.now();
    for (const record of records) {
      if (this.byDigest.has(record.digest) || record.expires_at <= now || !this.#matches(record)) continue;
      if (record.attributes?.ends === "delete") this.#ended(record);
      if (!isValue(record) || this.#isOutdated(record)) continue;
      const ageMs = record.time_stamp >= this.caughtUpAt ? Math.max(0, now - record.time_stamp) : null;
      this.held.push(this.#entry(record, ageMs));
      this.unsaid += 1;
    }
    this.#bound();
    this.#drawBatch();
  }

  remove(digest) {
    this.gone.add(digest);
    const entry = this.byDigest.get(digest);
    if (!entry) return;
    const wasNewest = this.newest.get(entry.name) === entry;
    this.#discard(entry);
    if (wasNewest && (entry.record.attributes.series || entry.view?.summary)) this.#fallBack(entry.name);
    this.#drawBatch();
  }

  /** An event with a `name` retracts all records of that name up to its time. */
  retracted({ id, name = "", time_stamp: untilMs }) {
    if (name) this.gone.end(name, untilMs);
    else this.gone.add(id);
    for (const { record, name: its } of this.byDigest.values())
      if (name ? its === name && record.time_stamp <= untilMs : record.id === id) this.remove(record.digest);
  }

  #entry(record, ageMs) {
    const entry = {
      record: lean(record),
      ageMs,
      view: null,
      name: nameOf(record),
      folded: !this.search,
      excerpt: this.search?.excerpt(record),
    };
    this.byDigest.set(record.digest, entry);
    if (entry.folded) {
      const before = this.newest.get(entry.name);
      if (before && !before.view) this.#discard(before);
      this.newest.set(entry.name, entry);
    }
    return entry;
  }

  #isOutdated(record) {
    const newest = !this.search && this.newest.get(nameOf(record));
    return Boolean(newest) && !isNewer(record, newest.record);
  }

  /** Remove the values that a record with `ends: delete` ends. */
  #ended(record) {
    if (!this.search) this.gone.end(nameOf(record), record.time_stamp); // A search also finds ended values.
    for (const entries of [this.newest, this.shown]) {
      const entry = entries.get(nameOf(record));
      if (entry && isNewer(record, entry.record)) this.#discard(entry);
    }
  }

  /** The newest value is gone, so the one before it may count again. The node is asked for one name at a time. */
  async #fallBack(name) {
    this.unsure.add(name);
    if (this.isFallingBack) return;
    this.isFallingBack = true;
    for (const next of this.unsure) {
      this.unsure.delete(next);
      await this.#showCurrent(next);
    }
    this.isFallingBack = false;
  }

  /** An older value is no news, so its row goes where its time belongs. */
  async #showCurrent(name) {
    const [record, isGone] = await this.gone.during(currentOf(name).catch(() => null));
    if (!record || !this.#matches(record) || this.search || this.#isOutdated(record)) return;
    if (isGone(record)) return void this.unsure.add(name);
    const known = this.byDigest.get(record.digest);
    if (known) this.newest.set(name, known);
    else {
      const at = this.entries.findIndex((entry) => entry.record.time_stamp < record.time_stamp);
      // `#trim` needs the cursors in the order of the rows.
      this.#insert(this.#entry({ ...record, cursor: undefined }, null), at < 0 ? this.entries.length : at);
    }
    this.#draw();
  }

  #discard(entry) {
    this.#forget(entry);
    if (entry.view) return this.#drop(entry);
    for (const list of [this.waiting, this.held]) {
      const at = list.lastIndexOf(entry);
      if (at >= 0) list.splice(at, 1);
    }
  }

  #forget(entry) {
    this.byDigest.delete(entry.record.digest);
    for (const entries of [this.newest, this.shown])
      if (entries.get(entry.name) === entry) entries.delete(entry.name);
  }

  /** Empty the list, and load the newest records that match. */
  #reload() {
    for (const entry of this.entries) this.#forgetView(entry);
    this.entries = [];
    this.waiting = [];
    this.held = [];
    for (const entries of [this.byDigest, this.newest, this.shown]) entries.clear();
    this.request?.abort();
    this.request = null;
    this.older = "now";
    this.loaded = this.failed = false;
    put($("feed-end"), "");
    this.#load();
  }

  /** Load older records, and show them at the end. */
  async #load() {
    if (this.request || this.older === null) return;
    const [request, first] = [new AbortController(), this.older === "now"];
    this.request = request;
    this.#count();
    clearTimeout(this.retry);
    const query = { before: this.older, limit: PAGE, prefix: this.prefix };
    const filter = this.search ? { search: this.phrase, loose: 1 } : { newest: 1 };
    const fetching = fetchPage({ ...query, ...filter }, request.signal);
    const [{ page, incomplete = false, why, isFinal }, isGone] = await this.gone.during(fetching);
    if (this.request !== request) return; // the list was loaded again meanwhile
    this.request = null;
    this.failed = !page;
    if (!page) {
      put($("feed-end"), `The list could not be loaded. ${why}${isFinal ? "" : " Trying again …"}`);
      if (!isFinal) this.retry = setTimeout(() => this.#load(), RETRY_MS);
      this.#count();
      return;
    }
    this.loaded = true;
    this.incomplete = incomplete;
    put($("feed-end"), this.#append(page, isGone));
    this.#count();
    if (first && (this.prefix || this.search))
      $("feed-says").textContent =
        `${this.older ? "More than " : ""}${plural(this.entries.length, "record")} found`;
    this.#watchEnd();
  }

  /** Show a page of older records. Return why there will be no more, or an empty text. */
  #append({ records, next, more }, isGone) {
    const now = this.node.now();
    for (const record of records.filter(isValue)) {
      const known = this.byDigest.has(record.digest) || isGone(record);
      if (!known && record.expires_at > now && !this.#isOutdated(record))
        this.#insert(this.#entry(record, null), this.entries.length);
    }
    const full = this.entries.length >= SCROLLED_ROWS_MAX;
    this.older = more && !full ? next : null;
    return more && full
      ? `The list shows ${count(SCROLLED_ROWS_MAX)} records at most. Search to find older ones.`
      : "";
  }

  /** Load older records if the end of the list is on the screen, and whenever it comes there. */
  #watchEnd() {
    this.endObserver?.disconnect();
    this.endObserver?.observe($("feed-older"));
  }

  #holds() {
    return this.paused || !this.atTop || this.pressed || this.selected;
  }

  /** Keep only the newest records without a row. The rows of older ones would be removed at once. */
  #bound() {
    for (const list of [this.waiting, this.held]) {
      if (list.length <= 2 * ROWS_MAX) continue;
      for (const entry of list.splice(0, list.length - ROWS_MAX)) this.#forget(entry);
    }
  }

  /** Draw at once after a quiet time, and otherwise when BATCH_MS has passed. */
  #drawBatch() {
    this.batchDue = this.batching;
    if (this.batching) return;
    this.batching = true;
    this.#draw();
    setTimeout(() => {
      this.batching = false;
      if (this.batchDue) this.#drawBatch();
    }, BATCH_MS);
  }

  #draw() {
    this.frame ??= requestAnimationFrame(() => {
      this.frame = undefined;
      this.selected = hasSelection(this.rows);
      if (!this.#holds() && this.held.length) this.waiting.push(...this.held.splice(0));
      for (const entry of this.waiting.splice(0, ROWS_PER_FRAME)) this.#insert(entry, 0);
      if (!this.#holds() && this.entries.length > ROWS_MAX) this.#trim();
      this.#count();
      if (this.waiting.length) this.#draw();
    });
  }

  /** Remove the oldest rows. They are loaded again when the user scrolls down. */
  #trim() {
    for (const entry of this.entries.splice(ROWS_MAX)) {
      this.#forget(entry);
      this.#forgetView(entry);
    }
    this.older = this.entries.findLast((entry) => entry.cursor)?.cursor ?? null;
    this.request?.abort();
    this.request = null;
  }

  #insert(entry, at) {
    const { time_stamp, expires_at } = entry.record;
    const before = entry.folded && this.shown.get(entry.name);
    if (entry.folded) this.shown.set(entry.name, entry);
    entry.cursor = entry.record.cursor;
    if (before) return this.#replace(before, entry, at === 0);
    entry.view = new RowView(entry, this.node, this.form, this.search);
    this.rows.classList.toggle("brisk", expires_at - time_stamp <= ANIMATED_TTL_MS);
    this.rows.insertBefore(entry.view.element, this.entries[at]?.view.element ?? null);
    this.entries.splice(at, 0, entry);
    this.observer?.observe(entry.view.element);
  }

  /**
   * Give a row its next value. Numbers change in place, or sensors would keep the list jumping. Other news
   * goes to the top.
   */
  #replace(before, entry, isNews) {
    const [at, { element }] = [this.entries.indexOf(before), before.view];
    this.#forget(before);
    entry.view = before.view;
    entry.view.set(entry);
    if (!isNews || at === 0 || [before, entry].every(({ record }) => numberIn(record) !== null)) {
      entry.cursor = before.cursor; // `#trim` needs the cursors in the order of the rows
      this.entries[at] = entry;
      return;
    }
    const focused = element.contains(document.activeElement) ? document.activeElement : null;
    this.entries.splice(at, 1);
    this.entries.unshift(entry);
    this.rows.prepend(element);
    if (focused instanceof HTMLElement) focused.focus({ preventScroll: true });
  }

  #drop(entry) {
    const at = this.entries.indexOf(entry);
    if (at >= 0) this.entries.splice(at, 1);
    this.#forgetView(entry);
  }

  #forgetView(entry) {
    this.observer?.unobserve(entry.view.element);
    this.onScreen.delete(entry.view.element);
    if (entry.view.element.contains(document.activeElement)) $("feed-body").focus({ preventScroll: true });
    entry.view.element.remove();
  }

  /** Remove expired records, and update the bars on the screen. One timer does this for all rows. */
  #tick() {
    const now = this.node.now();
    for (const entry of this.byDigest.values()) {
      if (entry.record.expires_at <= now) this.remove(entry.record.digest);
    }
    for (const element of this.onScreen) element.view.tick(now, TICK_MS);
  }

  #count() {
    const [shown, held] = [this.entries.length, this.#holds() ? this.held.length : 0];
    const isEmpty = this.loaded && this.older === null && this.byDigest.size === 0;
    if (shown || this.loaded) put($("feed-count"), `${count(shown)} shown`);
    else put($("feed-count"), this.failed ? "" : "Searching …");
    $("feed-empty").hidden = !isEmpty;
    put($("feed-empty"), this.#whyEmpty());
    $("feed-everywhere").hidden = !(isEmpty && this.search && this.prefix);
    $("feed-older").hidden = this.older === null || this.older === "now";
    $("feed-new").hidden = held === 0;
    $("feed-new").textContent = `${held > ROWS_MAX ? `${ROWS_MAX}+` : count(held)} new`;
  }

  #whyEmpty() {
    if (this.incomplete) return "Nothing found so far, but this node may lack records.";
    if (this.search || this.prefix) return "No record matches.";
    return "No records yet. Post one, and it appears on every node.";
  }

  #say() {
    if (this.unsaid) $("feed-says").textContent = plural(this.unsaid, "new record");
    this.unsaid = 0;
  }

  /** The node searches older records by the same rule. */
  #matches(record) {
    if (!record.id.startsWith(this.prefix) && !nameOf(record).startsWith(this.prefix)) return false;
    return !this.search || this.search.excerpt(record) !== "";
  }

  #observe() {
    this.observer = new IntersectionObserver((changes) => {
      const now = this.node.now();
      for (const { target, isIntersecting } of changes) {
        if (isIntersecting) {
          this.onScreen.add(target);
          /** @type {any} */ (target).view.tick(now, 0);
        } else {
          this.onScreen.delete(target);
        }
      }
    });
    new IntersectionObserver(([change]) => {
      this.atTop = change.isIntersecting || change.boundingClientRect.top > 0;
      this.#draw();
    }).observe($("feed-top"));
    this.endObserver = new IntersectionObserver(([change]) => change.isIntersecting && this.#load());
  }

  #controls() {
    this.rows.addEventListener("pointerdown", ({ button }) => (this.pressed = button === 0));
    for (const type of ["pointerup", "pointercancel", "contextmenu"]) {
      addEventListener(type, () => {
        this.pressed = false;
        this.#draw();
      });
    }
    document.addEventListener("selectionchange", () => this.#draw());
    $("feed-older").addEventListener("click", () => this.#load());
    $("feed-format").addEventListener("change", ({ target }) => {
      this.form = target.value;
      for (const entry of this.entries) entry.view.show(this.form);
    });
    $("feed-pause").addEventListener("click", () => this.#pause(!this.paused));
    $("feed-new").addEventListener("click", () => {
      getSelection()?.removeAllRanges();
      this.#pause(false);
      this.atTop = true;
      $("feed-body").scrollTop = 0;
      $("feed-body").focus({ preventScroll: true });
      if ($("feed").getBoundingClientRect().top < 0) $("feed").scrollIntoView();
      this.#draw();
    });
  }

  /** Show the records that the address asks for. */
  #filter() {
    const { prefix, search: phrase } = currentView();
    if (prefix === this.prefix && phrase === this.phrase) return;
    this.prefix = prefix;
    this.phrase = phrase;
    this.search = phrase ? new Search(phrase) : null;
    this.#reload();
  }

  #pause(paused) {
    this.paused = paused;
    $("feed-pause").setAttribute("aria-pressed", String(paused));
    $("feed-pause").textContent = paused ? "Resume" : "Pause";
    this.#draw();
  }
}

/** Return a page of records, or else why there is none. */
async function fetchPage(query, signal) {
  try {
    const answer = await fetch(`/v1/records?${new URLSearchParams({ ...query, partial: "1" })}`, {
      headers: FROM_PAGE,
      cache: "no-store",
      signal,
    });
    const body = await answer.json();
    if (answer.ok) return { page: body, incomplete: answer.headers.has("warning") };
    return { why: sentence(body.detail), isFinal: FINAL.includes(answer.status) };
  } catch {
    return { why: "The node did not answer.", isFinal: false };
  }
}

/** How much text of each record to keep. 500 complete records could take half a gigabyte. */
const RAW_CHARS_MAX = 16_384;

function lean(record) {
  const { raw, attributes = {}, ...rest } = record;
  const kept = raw.length > RAW_CHARS_MAX ? raw.slice(0, RAW_CHARS_MAX) : raw;
  return { ...rest, raw: kept, whole: kept === raw, attributes };
}
