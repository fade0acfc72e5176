// Formats values for people. Pure: it uses neither the page nor a clock.

/** Format milliseconds with two units at most: "23 h 5 min", "42 s". */
export function duration(ms) {
  const s = Math.max(0, Math.ceil(ms / 1000));
  if (s < 60) return `${s} s`;
  if (s < 3600)
    return s < 600 && s % 60 ? `${Math.floor(s / 60)} min ${s % 60} s` : `${Math.floor(s / 60)} min`;
  if (s >= 2 * 86_400) return `${Math.floor(s / 86_400)} d ${Math.floor((s % 86_400) / 3600)} h`;
  const minutes = Math.floor((s % 3600) / 60);
  return minutes ? `${Math.floor(s / 3600)} h ${minutes} min` : `${Math.floor(s / 3600)} h`;
}

/** Format the age of something in whole seconds: "just now", "42 s ago". */
export function age(ms) {
  return ms < 1000 ? "just now" : `${duration(ms - (ms % 1000))} ago`;
}

/** Format a measured time: "4 ms", "1.3 s". From a minute on, this is the same as `duration`. */
export function measured(ms) {
  if (ms < 1000) return `${Math.max(0, Math.round(ms))} ms`;
  return ms < 60_000 ? `${(ms / 1000).toFixed(1)} s` : duration(ms);
}

// Creating a formatter costs far more than using it.
const TIME = new Intl.DateTimeFormat("en-GB", { timeStyle: "medium" });
const DAY = new Intl.DateTimeFormat("en-GB", { day: "numeric", month: "short" });

/** Format a time for people: "17:20:05", or "16 Dec, 17:20:05" if that is not today. */
export function clock(ms, now) {
  const [day, today] = [DAY.format(ms), DAY.format(now)];
  return `${day === today ? "" : `${day}, `}${TIME.format(ms)}`;
}

export const PRIORITIES = ["min", "low", "default", "high", "max"];

/** Return one of PRIORITIES for a priority as it was sent, or undefined. Mirrors node/inputs/priority.py. */
export function priorityName(sent = "default") {
  const word = sent.trim().toLowerCase();
  return word === "urgent"
    ? "max"
    : PRIORITIES.find((name, index) => word === name || word === String(index + 1));
}

export const count = (n) => n.toLocaleString("en");

/** "1 node", "3 nodes". */
export const plural = (n, noun) => `${count(n)} ${noun}${n === 1 ? "" : "s"}`;

/** A receipt does not tell a slow node from one that keeps a value. */
export const UNRETRACTED =
  "A slow node will follow, but a value that is stamped in the future stays until you retract it on its node.";

/**
 * What the numbers of a receipt leave out, as sentences to append. `risk` is what a lost node may do, and `rest`
 * what becomes of the nodes that have not confirmed.
 */
export function caveats({ ok, of, isolated, lost = [] }, risk, rest = "The other nodes will follow.") {
  const later = isolated ? " This node should have peers and has none." : ok < of ? ` ${rest}` : "";
  return (
    later +
    (lost.length ? ` ${visible(lost.join(", "))} ${lost.length === 1 ? "is" : "are"} lost, and ${risk}.` : "")
  );
}

/** Whether all the nodes that a receipt calls lost have caught up. `nodes` are those of status.js. */
export const areBack = (lost, nodes) =>
  lost.length > 0 && lost.every((name) => nodes.some((node) => node.name === visible(name) && node.in_sync));

const QUOTED_CHARS = 60;

/** Put the beginning of a text in quotation marks. */
export function quoted(raw) {
  const chars = [...raw.slice(0, 2 * QUOTED_CHARS + 1).trim()];
  return `“${chars.slice(0, QUOTED_CHARS).join("")}${chars.length > QUOTED_CHARS ? "…" : ""}”`;
}

/** Name a scheduled message by its text and its time. */
export const planWords = ({ raw, due_at }, now) => `${quoted(raw)}, which is due at ${clock(due_at, now)}`;

export function bytes(n) {
  if (n < 1024) return plural(n, "byte");
  const power = Math.min(Math.floor(Math.log2(n) / 10), 4);
  return `${(n / 1024 ** power).toFixed(1)} ${"KMGT"[power - 1]}iB`;
}

// Control characters are invisible, and some change the direction of the text around them. So we show them.
// oxlint-disable-next-line no-control-regex
const CONTROLS = /[\u0000-\u0008\u000b-\u001f\u007f-\u009f\u061c\u200e\u200f\u202a-\u202e\u2066-\u2069]/g;

function picture(control) {
  const code = control.charCodeAt(0);
  if (code < 0x20) return String.fromCharCode(0x2400 + code);
  if (code === 0x7f) return "\u2421";
  return `\\u${code.toString(16).padStart(4, "0")}`;
}

/** Make control characters visible, except line breaks and tabs. */
export const visible = (text) => text.replace(CONTROLS, picture);

/** Shorter JSON stays on one line, unless the user chose the format JSON. */
const JSON_LINE_CHARS = 80;

/**
 * Show a text in a format. "auto" means JSON for a long object or list, and plain text for everything else.
 * It also takes CRLF for a line break.
 */
export function payload(raw, form, { indents = true } = {}) {
  if (form === "hex") return hexDump(raw);
  if (
    form === "json" ||
    (form === "auto" && indents && raw.length > JSON_LINE_CHARS && /^\s*[[{]/.test(raw))
  ) {
    try {
      JSON.parse(raw);
      return visible(indented(raw));
    } catch {
      /* this is not JSON: show it as text */
    }
  }
  return visible(form === "auto" ? raw.replaceAll("\r\n", "\n") : raw);
}

/** Indent JSON. A parser would change numbers and repeated keys, so this works on the text. */
function indented(json) {
  let [out, depth] = ["", 0];
  const line = () => `\n${"  ".repeat(depth)}`;
  for (const [token] of json.matchAll(/"(?:[^"\\]|\\.)*"|[{[]\s*[}\]]|[{}[\],:]|[^\s{}[\],:"]+/g)) {
    if (token === "{" || token === "[") {
      depth += 1;
      out += token + line();
    } else if (token === "}" || token === "]") {
      depth -= 1;
      out += line() + token;
    } else if (token === ",") {
      out += token + line();
    } else {
      out += token === ":" ? ": " : token.length > 1 && /^[{[]/.test(token) ? token[0] + token.at(-1) : token;
    }
  }
  return out;
}

function hexDump(raw) {
  const data = new TextEncoder().encode(raw);
  const lines = [];
  for (let at = 0; at < data.length; at += 16) {
    const part = data.subarray(at, at + 16);
    const hex = Array.from(part, (byte) => byte.toString(16).padStart(2, "0")).join(" ");
    const text = Array.from(part, (byte) => (byte > 31 && byte < 127 ? String.fromCharCode(byte) : "·")).join(
      "",
    );
    lines.push(`${at.toString(16).padStart(6, "0")}  ${hex.padEnd(47)}  ${text}`);
  }
  return lines.join("\n");
}

/** Quote a text for a POSIX shell. */
export const shellWord = (text) =>
  /^[\w@%+=:,./-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`;
