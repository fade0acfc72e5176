// Shows one record as a row: where it came from, its text, and how long it has left. Everything from a record is set as
// text, never as HTML.

import { fileView, linkView, manifestIn } from "./file.js";
import { bytes, clock, duration, measured, payload, priorityName, visible } from "./format.js";
import { retract } from "./retract.js";

/** How much of a text is shown before the user opens it. */
const BRIEF = { chars: 400, lines: 8 };
const LATE = 0.1;

export class RowView {
  constructor(entry, node, form) {
    this.record = entry.record;
    this.open = false;
    this.element = document.getElementById("row").content.firstElementChild.cloneNode(true);
    this.element.view = this;
    const part = (name) => this.element.querySelector(name);
    this.left = part(".left");
    this.bar = part(".life i");
    this.text = part(".payload");
    part(".id").textContent = visible(this.record.id);
    part("time").dateTime = new Date(this.record.time_stamp).toISOString();
    part("time").textContent = clock(this.record.time_stamp, node.now());
    part(".whence").textContent = whence(entry, node);
    part(".label").append(...label(this.record.attributes));
    part(".label").hidden = !part(".label").hasChildNodes();
    part(".retract").setAttribute("aria-label", `Take back ${visible(this.record.id)}`);
    part(".retract").addEventListener("click", () => retract(this.record.id));
    this.element.querySelector(".more button").addEventListener("click", () => {
      this.open = !this.open;
      this.show(this.form);
    });
    this.file = manifestIn(this.record);
    const attached = this.file ? fileView(this.record.id, this.file) : linkView(this.record.attributes);
    if (attached) this.text.before(attached);
    this.show(form);
    this.drain(node.now(), 0);
  }

  /** Show the text of the record in a format. */
  show(form) {
    this.form = form;
    const { raw, whole, size, id } = this.record;
    const isCaption = Boolean(this.file) && form === "auto"; // other formats show the manifest
    const full = payload(isCaption ? this.file.message : raw, form);
    const brief = cut(full);
    this.text.textContent = this.open ? full : brief;
    const more = this.element.querySelector(".more");
    this.text.hidden = isCaption && !full;
    more.hidden = this.text.hidden || (brief === full && whole);
    const button = more.querySelector("button");
    button.hidden = brief === full;
    button.textContent = this.open ? "Show less" : `Show more of ${bytes(size)}`;
    button.setAttribute("aria-expanded", String(this.open));
    const link = more.querySelector("a");
    link.hidden = whole;
    if (!whole) link.href = `/v1/records/${encodeURIComponent(id)}`;
  }

  /** Set the bar to the time that the record has left `ms` after `now`; the style sheet animates it. */
  drain(now, ms) {
    const { time_stamp, expires_at } = this.record;
    const left = Math.max(0, (expires_at - now - ms) / (expires_at - time_stamp));
    const text = `${duration(expires_at - now)} left`;
    if (this.left.textContent !== text) this.left.textContent = text;
    if (Math.abs(left - (this.drawn ?? -1)) < 0.001) return; // less than a pixel
    this.drawn = left;
    this.bar.style.transform = `scaleX(${left.toFixed(4)})`;
    this.element.classList.toggle("late", left < LATE);
  }
}

/** Make the elements that show the priority, the title and the tags of a record. */
function label({ priority, title, tags = "", click = "" }) {
  const shown = [];
  const add = (kind, text, name = "span") => {
    const element = document.createElement(name);
    element.className = kind;
    element.textContent = visible(text);
    shown.push(element);
    return element;
  };
  const name = priorityName(priority) ?? priority;
  if (name !== "default") add("priority", name).dataset.priority = name;
  // Only web addresses: a link such as `javascript:` would run in this page.
  if (/^https?:\/\//i.test(click)) Object.assign(add("title", title ?? click, "a"), { href: click, target: "_blank", rel: "noopener" });
  else if (title) add("title", title);
  for (const tag of tags.split(",").map((word) => word.trim())) if (tag) add("tag", tag);
  return shown;
}

function whence({ record, ageMs }, node) {
  const from = record.source === undefined ? "" : record.source === "here" ? "posted here" : `from ${visible(node.nameOf(record.source))}`;
  const age = ageMs === null ? "" : `arrived after ${measured(ageMs)}`;
  return [from, age].filter(Boolean).join(" · ");
}

function cut(text) {
  let end = Math.min(text.length, BRIEF.chars);
  for (let line = 0, at = -1; line < BRIEF.lines; line += 1) {
    at = text.indexOf("\n", at + 1);
    if (at < 0) break;
    if (line === BRIEF.lines - 1) end = Math.min(end, at);
  }
  return end < text.length ? `${text.slice(0, end)} …` : text;
}
