// Uploads one file with tus 1.0. After a break, the upload continues where it stopped.

import { UNREADABLE } from "./picked.js";
import { logIn, may, send, session } from "./session.js";

/** `fetch` reports no upload progress. So the file goes in slices, and each should take about this long. */
const SLICE_MS = 500;
const SLICE_BYTES = { least: 256 * 1024, most: 32 * 1024 * 1024 };
/** One a second: long enough for a node to restart. */
const RETRIES = 30;

/** An error response. The message is the node's reason, and `cause` its error code. */
export class Refusal extends Error {}

export const NO_LOGIN = "no-login";
const noLogin = () => new Refusal("Log in to send files.", { cause: NO_LOGIN });

export const pause = (ms) => new Promise((resolve) => setTimeout(resolve, ms));

/**
 * Upload a file, and ask all nodes to fetch it. Resolves to its id. Other bytes under a known name are its
 * next version, or without `replaces` are refused.
 *
 * @param {() => string} name called after any login, which may limit the ids. If empty, the node makes an id.
 * @param {(bytes: number) => void} onProgress called with the number of bytes that the node has
 */
export async function upload(file, name, signal, onProgress, { replaces = true } = {}) {
  await file
    .slice(0, 1)
    .arrayBuffer()
    .catch(() => {
      throw new Refusal(UNREADABLE);
    });
  const path = await create(file, name, signal, onProgress, replaces);
  return decodeURIComponent(new URL(String(path), location.href).pathname.slice("/v1/files/".length));
}

async function create(file, name, signal, onProgress, replaces) {
  if (!session.kind && !session.post.length && !(await logIn())) throw noLogin();
  const id = name();
  // A version of `alerts/cam` gets an id in the topic `alerts`, which a token for `alerts/cam*` may not post.
  const topic = /^([-\w]+\/)[-\w]+$/.exec(id)?.[1];
  const hasVersions = replaces && id && (!topic || may("post", topic));
  const query = new URLSearchParams({
    ...(id && { id }),
    ...(hasVersions && { version: 1 }),
    wait: "all",
    timeout: "0s",
  });
  const about = Object.entries({ filename: file.name, filetype: file.type }).filter(([, text]) => text);
  const metadata = about.map(
    ([key, text]) => `${key} ${btoa(String.fromCharCode(...new TextEncoder().encode(text)))}`,
  );
  const begun = await ask("POST", `/v1/uploads?${query}`, {
    "upload-length": file.size,
    "upload-metadata": metadata.join(),
  });
  try {
    return (
      begun.get("content-location") ?? (await sendSlices(file, begun.get("location"), signal, onProgress))
    );
  } catch (error) {
    // Deleting it frees the reservation at once.
    if (!(error instanceof Refusal)) ask("DELETE", begun.get("location")).catch(() => {});
    throw error;
  }
}

async function sendSlices(file, path, signal, onProgress) {
  let [offset, size, failures] = [0, SLICE_BYTES.least, 0];
  for (;;) {
    try {
      if (failures) offset = Number((await ask("HEAD", path, {}, { signal })).get("upload-offset"));
      const began = performance.now();
      const headers = { "upload-offset": offset, "content-type": "application/offset+octet-stream" };
      const answer = await ask("PATCH", path, headers, { body: file.slice(offset, offset + size), signal });
      [offset, failures] = [Number(answer.get("upload-offset")), 0];
      onProgress(offset);
      if (answer.has("content-location")) return answer.get("content-location");
      size =
        performance.now() - began < SLICE_MS
          ? Math.min(size * 2, SLICE_BYTES.most)
          : Math.max(size / 2, SLICE_BYTES.least);
    } catch (error) {
      failures += 1;
      if (error instanceof Refusal || signal.aborted || failures > RETRIES) throw error;
      await pause(1000);
    }
  }
}

async function ask(method, path, headers = {}, options = {}) {
  const sent = await send(
    path,
    { method, headers: { "tus-resumable": "1.0.0", ...headers }, ...options },
    () => {},
  );
  if (!sent) throw noLogin();
  const { answer, receipt } = sent;
  if (answer.ok) return answer.headers;
  const mayPass =
    method !== "POST" &&
    ([408, 429, 502, 503, 504].includes(answer.status) || receipt.code === "upload-offset");
  throw new (mayPass ? Error : Refusal)(
    receipt.detail ?? `The node answered ${answer.status}. Send the file again.`,
    { cause: receipt.code },
  );
}
