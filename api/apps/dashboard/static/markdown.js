// Renders Markdown. markdown-it only parses: the elements are built from its tokens, so no HTML is ever made
// from text.

import { visible } from "./format.js";
import { LINKIFY, linkTo, safeUrl, wholeWords } from "./links.js";
import MarkdownIt from "./markdown-it.js";

/** Beyond these, a record is shown as plain text. */
const MAX = { depth: 16, tokens: 10_000, cells: 4000 };
/** A folded row parses only this much, so that a list of hostile records costs little. */
const FOLDED_CHARS = 2048;
/** Parsing costs by the mark. A row with more of them is rendered only when it is opened. */
const FOLDED_MARKS = 256;
const ELEMENTS = new Set([
  "p",
  "blockquote",
  "ul",
  "ol",
  "li",
  "em",
  "strong",
  "s",
  "table",
  "thead",
  "tbody",
  "tr",
  "th",
  "td",
]);

// The parser drops what lies deeper than `maxNesting`, so that is above our own limit.
const parser = MarkdownIt({ html: false, linkify: true, maxNesting: MAX.depth + 2 });
parser.linkify.set(LINKIFY);
parser.validateLink = (address) =>
  safeUrl(address) !== null && !/%5C|%E2%80%(8[B-F]|A[A-E])|%E2%81%A[6-9]/i.test(address);
parser.normalizeLinkText = (text) => text; // decoded Punycode could imitate another host

const make = (name, properties) => Object.assign(document.createElement(name), properties);

/**
 * Return `{ content, isCut }`, or null if the text is too complex.
 * @param {?{chars: number, lines: number}} brief how much to show; null for all
 * @param {boolean} whole false if `text` is only a beginning
 */
export function markdown(text, brief, whole) {
  const read = brief ? text.slice(0, FOLDED_CHARS) : text;
  if (brief && read.match(/\[|\*+|_+|~+|:\/\//g)?.length > FOLDED_MARKS) return null;
  const tokens = parse(whole && read === text ? read : wholeWords(read));
  if (!tokens?.length) return null;
  const content = document.createDocumentFragment();
  const isCut = !build(tokens, content, { chars: Infinity, lines: Infinity, ...brief }) || read !== text;
  for (const link of content.querySelectorAll("a")) nameTarget(link);
  for (const cell of content.querySelectorAll("th:empty")) cell.replaceWith(make("td"));
  return { content, isCut };
}

function parse(source) {
  // Short rows of a table are filled up, so a few lines can stand for very many cells.
  const lines = source.split(/\r\n?|\n/);
  const columns = Math.max(
    0,
    ...lines.filter((line) => /^[\s>|:-]+$/.test(line)).map((line) => line.split("|").length - 1),
  );
  if (columns * lines.length > MAX.cells) return null;
  const tokens = parser
    .parse(source, {})
    .flatMap((token) => (token.type === "inline" ? token.children : token));
  let depth = 0;
  return tokens.length > MAX.tokens || tokens.some(({ nesting }) => (depth += nesting) > MAX.depth)
    ? null
    : tokens;
}

/** Append elements until `left` is used up. Return whether all tokens had room. */
function build(tokens, root, left) {
  const open = [root];
  for (const token of tokens) {
    const parent = open.at(-1);
    if (token.nesting < 0) {
      open.pop();
      const isEmptyItem = /^(li|blockquote)$/.test(token.tag) && !parent.hasChildNodes();
      if (isEmptyItem || /^(p|h\d|tr)$/.test(token.tag)) left.lines -= 1;
      continue;
    }
    if (token.type === "text" && !token.content) continue;
    if (left.lines <= 0 || left.chars <= 0) return false;
    if (token.nesting > 0) {
      open.push(token.hidden ? parent : parent.appendChild(container(token)));
    } else if (/^(softbreak|hardbreak|hr)$/.test(token.type)) {
      parent.append(make(token.tag));
      left.lines -= 1;
    } else {
      const text = visible(
        token.type === "image"
          ? `Image: ${token.content || token.attrGet("src")}`
          : token.block
            ? token.content.replace(/\n$/, "")
            : token.content,
      );
      const shown = text.slice(0, left.chars).split("\n").slice(0, left.lines).join("\n");
      parent.append(
        leaf(
          token,
          shown === text ? text : `${shown} …`,
          open.some(({ localName }) => localName === "a"),
        ),
      );
      if (shown !== text) return false;
      left.chars -= text.length;
      if (token.block) left.lines -= text.split("\n").length;
    }
  }
  return true;
}

function container(token) {
  const url = token.type === "link_open" && safeUrl(token.attrGet("href"));
  if (url) return Object.assign(linkTo(url), { isBare: token.info === "auto" });
  // A record's headings must not enter the outline of the page.
  if (token.type === "heading_open") return make("p", { className: `heading ${token.tag}`, dir: "auto" });
  const element = make(ELEMENTS.has(token.tag) ? token.tag : "span");
  if (token.tag === "ol") element.start = Number(token.attrGet("start") ?? 1);
  if (token.tag === "p") element.dir = "auto";
  const align = token.attrGet("style")?.match(/center|right/);
  if (align) element.className = `align-${align[0]}`;
  return element;
}

/** An image becomes a link: loading it would tell its server who reads the record. */
function leaf(token, textContent, isInLink) {
  if (token.block) return make("pre", { textContent });
  if (token.type === "code_inline") return make("code", { textContent });
  const url = token.type === "image" && !isInLink && safeUrl(token.attrGet("src"));
  return url ? Object.assign(linkTo(url), { textContent }) : textContent;
}

/** Name the real target of a link that has no text, or whose text poses as another address. */
function nameTarget(link) {
  const [text, host] = [link.textContent.trim(), link.host || link.href];
  if (!text) link.textContent = link.href;
  else if (!link.isBare && /:\/\/|^www\./i.test(text) && safeUrl(text.replace(/^Image: /, ""))?.host !== host)
    link.after(` (${host})`);
}
