// Finds and marks a phrase in records. It mirrors the loose search of api/routes/search.py, by which the node
// finds the older records.

import { element } from "./dom.js";
import { priorityName, visible } from "./format.js";
import { nameOf } from "./series.js";

const SEPARATOR = '[\\s"*,:=[\\]_`{|}]';
const SEPARATORS = new RegExp(`${SEPARATOR}+`);
/** How much an excerpt shows on each side of the match. */
const CONTEXT_CHARS = 60;
/** The most marks in one part of a row. A search for one letter could make thousands. */
const MARKS_MAX = 50;

export class Search {
  constructor(phrase) {
    this.pattern = new RegExp(patternOf(phrase.normalize()), "giu");
  }

  /** Return the record's first match with some of its line, or an empty string. */
  excerpt(record) {
    const text = searchedText(record);
    const [match] = text.matchAll(this.pattern);
    if (!match) return "";
    let before = text.slice(text.lastIndexOf("\n", match.index) + 1, match.index);
    let [after] = text.slice(match.index + match[0].length).split(/\r?\n/, 1);
    if (before.length > CONTEXT_CHARS) before = `… ${before.slice(-CONTEXT_CHARS)}`;
    if (after.length > CONTEXT_CHARS) after = `${after.slice(0, CONTEXT_CHARS)} …`;
    return visible((before + match[0] + after).replace(/\s+/g, " "));
  }

  /** Wrap the matches in an element's text in `mark` elements. A match may span several text nodes. */
  mark(parent) {
    if (parent.querySelector("mark")) return;
    const matches = [...parent.textContent.matchAll(this.pattern)].slice(0, MARKS_MAX).toReversed();
    let offset = 0;
    for (const node of textNodes(parent)) {
      const { length } = node;
      // Going backwards keeps the earlier offsets valid while the node is split.
      for (const match of matches) {
        const start = Math.max(0, match.index - offset);
        const end = Math.min(length, match.index + match[0].length - offset);
        if (start >= end) continue;
        const range = new Range();
        range.setStart(node, start);
        range.setEnd(node, end);
        range.surroundContents(element("mark"));
      }
      offset += length;
    }
  }
}

function patternOf(phrase) {
  const parts = phrase.split(SEPARATORS);
  const words = parts.filter(Boolean);
  if (!words.length) return literal(phrase);
  const before = parts[0] ? "" : `(?<=^|${SEPARATOR})`;
  const after = parts.at(-1) ? "" : `(?=$|${SEPARATOR})`;
  return before + words.map(literal).join(SEPARATORS.source) + after;
}

/** Escape a text for a regular expression. The node folds ß to ss, which the flag `i` does not. */
function literal(text) {
  return text.replace(/[$()*+.?[\\\]^{|}]/g, "\\$&").replace(/ss|ß/giu, "(?:ss|ß)");
}

function searchedText(record) {
  const { priority, title, tags, click, attach, filename } = record.attributes ?? {};
  const shownPriority = priority && (priorityName(priority) ?? priority);
  const parts = [nameOf(record), shownPriority, title, tags, click, attach, filename, record.raw];
  return parts.filter(Boolean).join("\n").normalize();
}

function textNodes(node) {
  return node instanceof Text ? [node] : [...node.childNodes].flatMap(textNodes);
}
