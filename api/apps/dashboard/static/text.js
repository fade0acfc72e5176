// Fills the text of a row: Markdown if the record is marked as such, otherwise plain text with links.

import { emojiOf } from "./emoji.js";
import { payload } from "./format.js";
import { linked } from "./links.js";
import { markdown } from "./markdown.js";

/** How much of a text is shown before the user opens it. */
const BRIEF = { chars: 400, lines: 8 };
/** JSON, tables and indented output need a fixed-width font. */
const ALIGNED = /^\s*[[{]\s*["[{\d]|\t| {2}/;

/**
 * Show a record, or the message of its `file`, in a format. Return whether the text is cut, and whether it is
 * JSON that only the open row indents.
 * Only the format "auto" renders Markdown; the others show what was sent.
 */
export function showText(element, { raw, whole, attributes }, file, form, isOpen) {
  const isCaption = Boolean(file) && form === "auto"; // other formats show the manifest
  const source = isCaption ? file.message : raw;
  const isMarkdown =
    form === "auto" && (file ? file.markdown : /^\s*text\/markdown\s*(;|$)/i.test(attributes.type ?? ""));
  const { content, isCut, isCompact, isRendered } =
    (isMarkdown && rendered(source, isOpen, whole)) || plain(source, form, isOpen, whole);
  const emoji = form === "auto" && !attributes.title ? emojiOf(attributes.tags) : "";
  if (emoji) (content.firstChild?.localName === "p" ? content.firstChild : content).prepend(emoji);
  element.classList.toggle(
    "prose",
    form === "auto" && !isRendered && !ALIGNED.test(content.textContent.slice(emoji.length, BRIEF.chars)),
  );
  element.replaceChildren(content);
  element.classList.toggle("markdown", isRendered);
  element.hidden = isCaption && !source && !emoji;
  if (isOpen)
    element.tabIndex = 0; // it may scroll
  else element.removeAttribute("tabindex");
  return { isCut, isCompact };
}

function rendered(source, isOpen, whole) {
  const result = markdown(source, isOpen ? null : BRIEF, whole);
  return result && { ...result, isCompact: false, isRendered: true };
}

function plain(source, form, isOpen, whole) {
  const full = payload(source, form);
  // Indentation that does not fit would only hide the rest of the text.
  const text = isOpen || briefEnd(full) === full.length ? full : payload(source, form, { indents: false });
  const content = document.createDocumentFragment();
  const end = isOpen ? text.length : briefEnd(text);
  content.append(
    ...(form === "hex" ? [text.slice(0, end)] : linked(text, end, whole)),
    end < text.length ? " …" : "",
  );
  return { content, isCut: end < text.length, isCompact: text !== full, isRendered: false };
}

const briefEnd = (text) => text.slice(0, BRIEF.chars).split("\n", BRIEF.lines).join("\n").length;
