// Turns the web addresses in a text into links.

import MarkdownIt from "./markdown-it.js";

/**
 * `main.py` and `root@db.local` are no links. Without `urlAuth`, `https://user:secret@host` would link to
 * `https://user`.
 */
export const LINKIFY = { fuzzyLink: false, fuzzyEmail: false, fuzzyIP: false, urlAuth: true };
const linkify = MarkdownIt().linkify.set(LINKIFY);

/** An address that begins in the shown part of a text is read this far beyond it. */
const ADDRESS_CHARS_MAX = 2048;
const LINKS_MAX = 500;
/** A backslash or a control picture is what `visible` has left of a control character. */
const MISLEADING = /[\\\u2400-\u2421\p{Cc}\p{Cf}]/u;

/** Return the URL if a click on it is safe, or null. `https://bank.example@evil.example` is not. */
export function safeUrl(address) {
  if (!/^(https?:\/\/|mailto:)/i.test(address) || MISLEADING.test(address)) return null;
  try {
    const url = new URL(address);
    return url.username || url.password ? null : url;
  } catch {
    return null;
  }
}

export const linkTo = ({ href }) =>
  Object.assign(document.createElement("a"), {
    href,
    title: href,
    target: "_blank",
    rel: "noopener noreferrer",
  });

/** Drop the last word of a text that was cut: half an address would lead elsewhere. */
export function wholeWords(text) {
  let end = text.length;
  while (end > 0 && !/\s/.test(text[end - 1])) end -= 1;
  return text.slice(0, end);
}

/**
 * Return the first `end` characters of a text as strings and links. A link that is cut keeps its whole
 * address.
 * @param {boolean} whole false if `text` is itself only a beginning
 */
export function linked(text, end, whole) {
  const read = text.slice(0, end + ADDRESS_CHARS_MAX);
  const searched = whole && read === text ? read : wholeWords(read);
  const parts = [];
  let at = 0;
  for (const { index, lastIndex, raw } of (/:\/\/|mailto:/i.test(searched) && linkify.match(searched)) ||
    []) {
    if (index >= end || parts.length >= 2 * LINKS_MAX) break;
    const url = !MISLEADING.test(text[lastIndex]?.trim() ?? "") && safeUrl(raw);
    if (!url) continue;
    parts.push(text.slice(at, index));
    at = Math.min(lastIndex, end);
    parts.push(Object.assign(linkTo(url), { textContent: text.slice(index, at) }));
  }
  return [...parts, text.slice(at, end)];
}
