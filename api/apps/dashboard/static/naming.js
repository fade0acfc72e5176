// The ids under which the page sends files.

import { inReach, may } from "./session.js";

/** Browsers give no type to formats that they do not know. */
const PICTURE_NAME = /\.(jpe?g|png|gif|webp|avif|hei[cf]|tiff?|dng|mov|mp4)$/i;
/** What a phone's browser calls everything that comes from the camera. */
const CAMERA_NAME = /^(image|video|capturedvideo)\.\w+$/i;
/** How much of each end of a file goes into its mark. */
const SAMPLE_BYTES = 1024 * 1024;

/** The prefix that the records are filtered by, up to its last slash. The feed keeps it in the address. */
export const openTopic = () =>
  (new URLSearchParams(location.search).get("prefix") ?? "").replace(/[^/]*$/, "");

/** Put a name into a topic, unless the token may not post there. */
export const placed = (topic, name) => (may("post", topic + name) ? topic + name : inReach(name));

/** Another picture or film under a known name is rarely a new version of the first. */
export const isPicture = ({ type, name }) => /^(image|video)\//.test(type) || PICTURE_NAME.test(name);

/**
 * Yield the names to try until the node takes one. All but the last are the same each time, so a file that is
 * sent twice stays one.
 *
 * A camera's name is never used as it is: it is free again when its file has expired, and an inbox would then
 * replace its copy.
 */
export async function* namesFor(file) {
  const name = file.name.replace(/^\.+/, "");
  if (name && !CAMERA_NAME.test(name)) yield name;
  const ending = /\.\w{1,10}$/.exec(name)?.[0] ?? "";
  const stem = [...name.slice(0, name.length - ending.length).replace(/[^\p{L}\p{M}\p{N}_.]+/gu, "-")]
    .slice(0, 40)
    .join("");
  const marked = (mark) => `${stem}-${mark.toString(16).padStart(8, "0")}${ending}`;
  yield marked(await markOf(file));
  yield marked(crypto.getRandomValues(new Uint32Array(1))[0]);
}

/**
 * FNV-1a, because a page without HTTPS has no `crypto.subtle`. A collision loses nothing: the node compares
 * all bytes.
 */
async function markOf(file) {
  const sample = new Blob([String(file.size), file.slice(0, SAMPLE_BYTES), file.slice(-SAMPLE_BYTES)]);
  // The upload reports an unreadable file.
  const bytes = await sample.arrayBuffer().catch(() => new ArrayBuffer(0));
  return new Uint8Array(bytes).reduce((hash, byte) => Math.imul(hash ^ byte, 0x01000193), 0x811c9dc5) >>> 0;
}
