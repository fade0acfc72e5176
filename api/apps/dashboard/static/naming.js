// The ids under which the page sends texts and files.

import { currentView } from "./address.js";
import { may, session } from "./session.js";
import { read } from "./tus.js";

/** Browsers give no type to formats that they do not know. */
const PICTURE_NAME = /\.(jpe?g|jxl|png|gif|bmp|webp|avif|hei[cf]|hif|tiff?)$/i;
const RAW_PICTURE_NAME = /\.(dng|cr[23w]|nef|nrw|arw|raf|orf|rw2|pef|srw)$/i;
const VIDEO_NAME = /\.(mov|mp4|m4v|mkv|webm|avi|3gp|m2?ts|mpe?g|wmv|flv|vob)$/i;
/** How much of a file is in memory while its mark is computed. */
const READ_BYTES = 4 * 1024 * 1024;
/** How many names with a suffix are tried. Each retraction of a picture uses one up, for the TTL. */
const SUFFIXES_MAX = 20;
const BASE32 = "0123456789abcdefghjkmnpqrstvwxyz";

/** Return an id or a prefix up to its last slash. */
export const topicOf = (id) => id.slice(0, id.lastIndexOf("/") + 1);

export const openTopic = () => topicOf(currentView().prefix);

/**
 * Return how new ids in a topic begin. That is the topic, even if the token may not post there, unless the
 * token has just one prefix in it, such as `alerts/cam`. Without a topic, any single prefix counts.
 */
function prefixIn(topic) {
  if (may("post", topic)) return topic;
  const prefixes = session.post.filter((prefix) => !topic || topicOf(prefix) === topic);
  return prefixes.length === 1 ? prefixes[0] : topic;
}

/** Return the id of a file in a topic. If the token may not post there, the node refuses it. */
export function placed(topic, name) {
  return may("post", topic + name) ? topic + name : prefixIn(topic) + name;
}

/** Return the id for a text, or else the prefix of a random one. A typed id with a slash names its topic. */
export function targetOf(typed) {
  if (!typed) return { id: "", prefix: prefixIn(openTopic()) };
  if (typed.endsWith("/")) return { id: "", prefix: typed };
  return { id: typed.includes("/") ? typed : openTopic() + typed, prefix: "" };
}

/** Return a ULID. Mirrors node/names/new_id.py. */
export function newId() {
  const time = Array.from(Date.now().toString(32).padStart(10, "0"), (digit) => parseInt(digit, 32));
  return [...time, ...crypto.getRandomValues(new Uint8Array(16))].map((n) => BASE32[n % 32]).join("");
}

/** Another picture or film under a known name is rarely a new version of the first. */
export const isPicture = ({ type, name }) =>
  /^(image|video)\//.test(type) ||
  [PICTURE_NAME, RAW_PICTURE_NAME, VIDEO_NAME].some((pattern) => pattern.test(name));

/**
 * Yield the names to try until the node takes one. They are the same each time, so a file that is sent twice
 * stays one.
 *
 * A picture's name is never used as it is: it is free again when its file has expired, and an inbox would then
 * replace its copy.
 */
export async function* namesFor(file, signal) {
  const { name } = file;
  if (name && !isPicture(file)) yield name;
  const ending = /\.\w{1,10}$/.exec(name)?.[0] ?? "";
  const stem = name.slice(0, name.length - ending.length);
  const safeStem = [...stem.replace(/[^\p{L}\p{M}\p{N}_.]+/gu, "-")].slice(0, 40).join("");
  const suffix = (mark) => `-${mark.toString(16).padStart(8, "0")}${ending}`;
  const mark = await markOf(file, signal);
  if (isPicture(file) && stem !== safeStem) yield stem + suffix(mark);
  for (let step = 0; step < SUFFIXES_MAX; step += 1) yield safeStem + suffix((mark + step) >>> 0);
}

/**
 * Hash all bytes, since a retouched picture may differ only in its middle. The hash is FNV-1a, because a page
 * without HTTPS has no `crypto.subtle`.
 */
async function markOf(file, signal) {
  let hash = 0x811c9dc5;
  for (let offset = 0; offset < file.size; offset += READ_BYTES) {
    signal.throwIfAborted();
    hash = fnv1a(hash, await read(file, offset, READ_BYTES));
  }
  return hash >>> 0;
}

function fnv1a(before, bytes) {
  let hash = before | 0;
  for (let at = 0; at < bytes.length; at += 1) hash = Math.imul(hash ^ bytes[at], 0x01000193);
  return hash;
}
