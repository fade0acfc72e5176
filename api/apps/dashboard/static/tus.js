// Uploads one file with tus 1.0. During a break the upload waits, and then continues where it stopped.

import { UNREADABLE } from "./picked.js";
import { GATEWAY } from "./poll.js";
import { PAGE, logIn, may, send, session } from "./session.js";

const TUS = { "tus-resumable": "1.0.0" };
/** `fetch` reports no upload progress, so the file goes in slices. Each may take this beyond its syncs. */
const SLICE_MS = 500;
const SLICE_BYTES = { least: 256 * 1024, most: 32 * 1024 * 1024 };
const RETRY_MS = 1000;
/** A request is repeated after this long. The smallest slice needs 33 s at 64 kbit/s. */
const SILENCE_MS = 75_000;
/** No slice grows once it takes this long, so the next one still ends well within SILENCE_MS. */
const SLICE_MS_MAX = SILENCE_MS / 5;
const WAIT_STATUSES = [408, 429, ...GATEWAY];

/** The largest slice. It shrinks if a proxy refuses one, as nginx does above 1 MiB by default. */
let sizeMax = SLICE_BYTES.most;

/** A failure that may pass, so the upload waits. */
class Break extends Error {}

/** A failure that ends the upload. The message is the reason, and `cause` the error code or else the status. */
export class Refusal extends Error {}

export const NO_LOGIN = "no-login";
const noLogin = () => new Refusal("Log in to send files.", { cause: NO_LOGIN });

export const pause = (ms) => new Promise((resolve) => setTimeout(resolve, ms));

/** Resolves to some bytes of a file. Throws a Refusal if it was changed or removed after it was chosen. */
export async function read(file, offset, length) {
  // A removed file can have the size 0, and an empty slice of it would be readable.
  const part = file.size ? file.slice(offset, offset + length) : file;
  try {
    return new Uint8Array(await part.arrayBuffer());
  } catch {
    throw new Refusal(UNREADABLE);
  }
}

/**
 * Upload a file, and ask all nodes to fetch it. Resolves to its id. Other bytes under a known name are its
 * next version, or without `replaces` are refused.
 *
 * @param {() => string} name called after any login, which may limit the ids. If empty, the node makes an id.
 * @param {object} options
 * @param {AbortSignal} options.signal
 * @param {(bytes: number) => void} options.onProgress called with the number of bytes that the node has
 * @param {(words: string) => void} options.onWait called with what to tell the user until the next progress
 * @param {boolean} [options.replaces]
 */
export async function upload(file, name, { signal, onProgress, onWait, replaces = true }) {
  await read(file, 0, 1);
  let path = "";
  for (;;) {
    try {
      let state = path ? await resume(path, signal) : null;
      if (!state) {
        state = await create(file, name, signal, replaces);
        path = String(state.get("location"));
      }
      const stored = await sendSlices(file, path, state, signal, onProgress);
      return decodeURIComponent(new URL(stored, location.href).pathname.slice("/v1/files/".length));
    } catch (error) {
      if (signal.aborted || !(error instanceof Break)) {
        // Deleting it frees its room at once. That is not worth asking for a login.
        if (path) fetch(path, { method: "DELETE", headers: { ...TUS, ...PAGE } }).catch(() => {});
        throw error;
      }
      onWait(`Waiting to continue: ${error.message} …`);
      await pause(RETRY_MS);
    }
  }
}

/** Resolves to the headers with an upload's state, or to null if the node has lost it, as in a restart. */
async function resume(path, signal) {
  try {
    // The answer to HEAD would lack the reason of a refusal.
    return await ask("GET", path, signal);
  } catch (error) {
    if (error instanceof Refusal && error.cause === "not-found") return null;
    throw error;
  }
}

async function create(file, name, signal, replaces) {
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
  return ask("POST", `/v1/uploads?${query}`, signal, {
    "upload-length": file.size,
    "upload-metadata": metadata.join(),
  });
}

/** Send what the node lacks according to the headers `state`. Resolves to the path of the stored file. */
async function sendSlices(file, path, state, signal, onProgress) {
  let size = SLICE_BYTES.least;
  while (!state.has("content-location")) {
    const offset = Number(state.get("upload-offset"));
    const began = performance.now();
    const headers = { "upload-offset": offset, "content-type": "application/offset+octet-stream" };
    try {
      state = await ask("PATCH", path, signal, headers, file.slice(offset, offset + size));
    } catch (error) {
      if (error instanceof Refusal && error.cause === 413 && size > SLICE_BYTES.least) {
        size /= 2;
        sizeMax = size;
        continue;
      }
      // `fetch` fails in the same way for an unreadable file as for a broken connection.
      await read(file, offset, size);
      throw error;
    }
    onProgress(Number(state.get("upload-offset")));
    // A smaller slice does not shorten the node's syncs. They count twice, so that on a slow disk more time
    // goes into sending than into syncing.
    const syncMs = Number(/\bsync;dur=(\d+)/.exec(state.get("server-timing"))?.[1] ?? 0);
    size =
      performance.now() - began < Math.min(SLICE_MS + 2 * syncMs, SLICE_MS_MAX)
        ? Math.min(size * 2, sizeMax)
        : Math.max(size / 2, SLICE_BYTES.least);
  }
  return state.get("content-location");
}

/** Send one request. Resolves to the headers of a success, and else throws a Break or a Refusal. */
async function ask(method, path, signal, headers = {}, body) {
  signal.throwIfAborted();
  // Safari has `AbortSignal.any` only from 17.4 on.
  const request = new AbortController();
  const abort = () => request.abort();
  const timer = setTimeout(abort, SILENCE_MS);
  signal.addEventListener("abort", abort);
  let sent;
  try {
    sent = await send(
      path,
      { method, headers: { ...TUS, ...headers }, body, signal: request.signal },
      () => {},
    );
  } catch {
    throw new Break("the node does not answer");
  } finally {
    clearTimeout(timer);
    signal.removeEventListener("abort", abort);
  }
  if (!sent) throw noLogin();
  const { answer, receipt } = sent;
  if (answer.ok && answer.headers.has("upload-offset")) return answer.headers;
  if (WAIT_STATUSES.includes(answer.status) || receipt.code === "upload-offset")
    throw new Break(receipt.detail ?? `the node answered ${answer.status}`);
  throw new Refusal(receipt.detail ?? `The node answered ${answer.status}. Send the file again.`, {
    cause: receipt.code ?? answer.status,
  });
}
