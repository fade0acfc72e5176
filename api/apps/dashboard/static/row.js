// Shows one record as a row: where it came from, its text, and how long it has left. Everything from a record
// is set as text, never as HTML.

import { addressOf } from "./address.js";
import { copies, textToCopy } from "./copy.js";
import { $ } from "./dom.js";
import { emojiOf, plainTags } from "./emoji.js";
import { fileView, linkView, manifestIn } from "./file.js";
import { bytes, clock, duration, measured, priorityName, visible } from "./format.js";
import { linkToName } from "./history.js";
import { put } from "./list.js";
import { numberIn } from "./plot.js";
import { mayRetract, retract } from "./retract.js";
import { nameOf } from "./series.js";
import { Summary } from "./summary.js";
import { showText } from "./text.js";

const LATE = 0.1;
/** The tags that tell of trouble, and the word for each. An alarm after a failure has the first two. */
const TROUBLES = new Map([
  ["report-missing", "late"],
  ["command-failed", "failed"],
  ["node-down", "down"],
]);
/** Mirrors `NOTICE_TAGS` in validator/series.py. */
const NOTICE_TAGS = new Set([...TROUBLES.keys(), "check-ended", "recovered"]);

export class RowView {
  /** @param {?import("./search.js").Search} search whose matches to mark */
  constructor(entry, node, form, search) {
    this.search = search;
    this.node = node;
    this.form = form;
    this.open = false;
    this.element = $("row").content.firstElementChild.cloneNode(true);
    this.element.view = this;
    const part = (name) => this.element.querySelector(name);
    this.time = part("time");
    this.left = part(".left");
    this.bar = part(".life i");
    this.text = part(".payload");
    part(".retract").addEventListener("click", () => retract(this.record));
    copies(part(".link"), () => location.origin + addressOf({ record: this.record.id }));
    copies(part(".copy"), () => textToCopy(this.record, this.file));
    part(".more button").addEventListener("click", () => {
      this.open = !this.open;
      this.show(this.form);
    });
    this.set(entry);
  }

  /** Show a record. The row of a series stays for the next value, so that it keeps the focus and its plot. */
  set(entry) {
    const [{ record }, now] = [entry, this.node.now()];
    const [part, name] = [(selector) => this.element.querySelector(selector), nameOf(record)];
    this.record = record;
    this.excerpt = entry.excerpt;
    const isSeries = Boolean(record.attributes.series);
    if (!isSeries) part(".topic").textContent = visible(name.slice(0, Math.max(0, name.lastIndexOf("/"))));
    else if (!part(".topic a")) part(".topic").replaceChildren(linkToName(name));
    part(".id").textContent = part(".id").title = visible(name);
    this.element.classList.toggle("series", isSeries);
    this.element.classList.toggle("reading", isSeries && numberIn(record) !== null);
    this.element.dataset.priority = priorityName(record.attributes.priority) ?? "default";
    const tags = plainTags(record.attributes.tags);
    this.element.classList.toggle(
      "wrong",
      tags.some((tag) => TROUBLES.has(tag)),
    );
    // Any node may send a notice or a scheduled message, so its source says nothing about the machine that it
    // concerns.
    this.source = record.attributes.planned || tags.some((tag) => NOTICE_TAGS.has(tag)) ? "" : record.source;
    this.time.dateTime = new Date(record.time_stamp).toISOString();
    this.sender();
    part(".arrived").textContent =
      entry.ageMs === null ? "" : `${this.source ? " · " : ""}arrived after ${measured(entry.ageMs)}`;
    this.isRecovery = tags.includes("recovered");
    this.#label();
    part(".retract").ariaLabel = `Retract ${visible(name)}`;
    part(".retract").hidden = !mayRetract(record);
    this.file = manifestIn(record);
    part(".copy").ariaLabel =
      `Copy ${this.file && !this.file.message ? "the address of " : ""}${visible(name)}`;
    this.attached?.remove();
    this.attached = this.file ? fileView(record.id, this.file) : linkView(record.attributes);
    if (this.attached) this.text.before(this.attached);
    if (isSeries && entry.folded && !this.summary) {
      this.summary = new Summary(name);
      part(".row-foot").before(this.summary.element);
    }
    this.summary?.show(record, this.file ? "version" : "value", now);
    this.show(this.form);
    this.drain(now, 0);
  }

  /** Call it each second while the row is on the screen. */
  tick(now, ms) {
    this.drain(now, ms);
    this.summary?.tick(now);
    this.sender();
    if (this.relapse !== this.#relapse()) this.#label();
  }

  /** A recovery is current again if the next failure is retracted, but the check has not recovered. */
  #relapse() {
    return this.isRecovery ? this.node.troubleAfter(nameOf(this.record), this.record.time_stamp) : "";
  }

  #label() {
    const element = this.element.querySelector(".label");
    this.relapse = this.#relapse();
    element.replaceChildren(...label(this.record.attributes, this.relapse));
    element.hidden = !element.hasChildNodes();
  }

  /** A new peer's first record can arrive before its name. */
  sender() {
    const [source, element] = [this.source, this.element.querySelector(".whence > span")];
    const text = !source
      ? ""
      : source === "here"
        ? "posted here"
        : `from ${visible(this.node.nameOf(source))}`;
    if (element.textContent !== text) element.textContent = text;
  }

  /** Show the text of the record in a format. */
  show(form) {
    this.form = form;
    const { whole, size, id } = this.record;
    const { isCut, isCompact } = showText(this.text, this.record, this.file, form, this.open);
    const folds = isCut || isCompact || this.open;
    if (this.search) this.#markMatches(this.search);
    const more = this.element.querySelector(".more");
    more.hidden = this.text.hidden || (!folds && whole);
    const button = more.querySelector("button");
    button.hidden = !folds;
    if (this.open) button.textContent = "Show less";
    else button.textContent = isCut ? `Show more of ${bytes(size)}` : "Indent";
    button.setAttribute("aria-expanded", String(this.open));
    const link = more.querySelector("a");
    link.hidden = whole;
    if (!whole) link.href = `/v1/records/${encodeURIComponent(id)}`;
  }

  /** Mark the matches. If the row shows none, for example because its text is cut, add an excerpt. */
  #markMatches(search) {
    const excerpt = this.element.querySelector(".excerpt");
    excerpt.textContent = this.excerpt;
    for (const part of this.element.querySelectorAll(".topic, .label > *, .file, .payload, .id"))
      search.mark(part);
    excerpt.hidden = this.element.querySelector("mark") !== null;
    if (!excerpt.hidden) search.mark(excerpt);
  }

  /**
   * Write the record's times, and set the bar to the time that it has left `ms` after `now`; the style sheet
   * animates it.
   */
  drain(now, ms) {
    const { time_stamp, expires_at } = this.record;
    const left = Math.max(0, (expires_at - now - ms) / (expires_at - time_stamp));
    put(this.time, clock(time_stamp, now)); // At midnight, the time gets its date.
    put(this.left, `${duration(expires_at - now)} left`);
    if (Math.abs(left - (this.drawn ?? -1)) < 0.001) return; // less than a pixel
    this.drawn = left;
    this.bar.style.transform = `scaleX(${left.toFixed(4)})`;
    this.element.classList.toggle("late", left < LATE);
  }
}

/** Make the elements that show the trouble, the priority, the title and the tags of a record. */
function label({ priority, title, tags = "", click = "" }, relapse) {
  const shown = [];
  const add = (kind, text, name = "span") => {
    const element = document.createElement(name);
    element.className = kind;
    element.textContent = visible(text);
    shown.push(element);
    return element;
  };
  const plain = plainTags(tags);
  const trouble = [...TROUBLES].find(([tag]) => plain.includes(tag));
  if (trouble) add("trouble", trouble[1]);
  else if (relapse) add("trouble", `${relapse} since then`);
  const name = priorityName(priority) ?? priority;
  if (name !== "default") add("priority", name).dataset.priority = name;
  title &&= emojiOf(tags) + title;
  // Only web addresses: a link such as `javascript:` would run in this page.
  if (/^https?:\/\//i.test(click))
    Object.assign(add("title", title ?? click, "a"), { href: click, target: "_blank", rel: "noopener" });
  else if (title) add("title", title);
  for (const tag of plain) if (!TROUBLES.has(tag)) add("tag", tag);
  return shown;
}
