// Follow the records of a Dayfly cluster, in a browser or in Node.js 20. Copy this file into your project.
//
//     import { follow } from "./follow.mjs";
//     for await (const record of follow(["http://a:8080", "http://b:8080"], { prefix: "alerts/" }))
//       console.log(record.id, record.raw);

const KEEPALIVE_S = 2;
const SILENCE_MS = 3 * KEEPALIVE_S * 1000;
// Nodes before 0.5.0 send a keepalive only every 15 s.
const OLD_SILENCE_MS = 35_000;
// A node with a slow clock can send a record after its expiry, so ids are remembered this much longer.
const REMEMBER_MS = 600_000;

/** The request itself is wrong, for example its token. Another node would not help. */
export class Refused extends Error {}

/**
 * Yield each record once. If a node fails or falls silent, go on with the next, for ever.
 *
 * @param {string[]} nodes The URLs of the nodes, or of one load balancer.
 * @param {object} [options]
 * @param {string} [options.prefix] Only records whose id begins with this.
 * @param {string} [options.since] `now` (the first answer of a node), `all`, or a duration such as `10m`.
 * @param {string} [options.token]
 * @param {AbortSignal} [options.signal] Ends the loop.
 * @param {(node: string, error: unknown) => void} [options.onError] Called for each failed connection.
 */
export async function* follow(nodes, options = {}) {
  const { prefix = "", since = "now", token, signal, onError = console.warn } = options;
  if (!Array.isArray(nodes) || !nodes.length) throw new TypeError("nodes must be an array of URLs");
  const query = { prefix, since, checkpoint: "new" };
  const seen = new Seen();
  let node = nodes[0];
  let failures = 0;
  while (!signal?.aborted) {
    let healthyNode;
    let lines = 0;
    try {
      for await (const event of events(node, query, token, signal)) {
        // The first line proves nothing, as a node that is about to stop sends it too.
        if (++lines > 1) failures = 0;
        query.since = event.cursor;
        if (event.event === "checkpoint") query.checkpoint = event.checkpoint;
        if (event.event === "record" && seen.add(event)) yield event;
        if (!event.trouble) continue;
        // This node is full or isolated. Go on reading it until another one is known to be well.
        if (healthyNode) break;
        for (const other of nodes.filter((each) => each !== node)) {
          isHealthy(other, prefix, token, signal).then((yes) => {
            if (yes) healthyNode = other;
          });
        }
      }
    } catch (error) {
      if (signal?.aborted) return;
      if (error instanceof Refused) throw error;
      onError(node, error);
    }
    node = healthyNode ?? nodes[(nodes.indexOf(node) + 1) % nodes.length];
    const rounds = Math.floor(++failures / nodes.length);
    const pauseMs = Math.min(250 * rounds, 3000) * (0.5 + Math.random() / 2);
    await new Promise((resolve) => setTimeout(resolve, pauseMs));
  }
}

/** Yield the events of one connection. Throws if the node is silent for too long. */
async function* events(node, query, token, signal) {
  const connection = new AbortController();
  const abort = () => connection.abort();
  let silenceMs = SILENCE_MS;
  // Only the time spent waiting for the node counts, not the time that the caller takes for a record.
  const inTime = (promise) => {
    const timer = setTimeout(() => connection.abort(new Error(`silent for ${silenceMs} ms`)), silenceMs);
    return promise.finally(() => clearTimeout(timer));
  };
  signal?.addEventListener("abort", abort);
  try {
    const parameters = new URLSearchParams({ ...query, keepalive: KEEPALIVE_S });
    const url = `${node.replace(/\/$/, "")}/v1/stream?${parameters}`;
    const headers = new Headers({ accept: "application/x-ndjson" });
    if (token) headers.set("authorization", `Bearer ${token}`);
    const response = await inTime(fetch(url, { headers, cache: "no-store", signal: connection.signal }));
    if (!response.ok) {
      const message = `${node} answered ${response.status}: ${await inTime(response.text())}`;
      const isTemporary = response.status >= 500 || [408, 429].includes(response.status);
      throw isTemporary ? new Error(message) : new Refused(message);
    }
    const reader = response.body.getReader();
    const decoder = new TextDecoder();
    let rest = "";
    while (true) {
      const { value, done } = await inTime(reader.read());
      if (done) return;
      const lines = (rest + decoder.decode(value, { stream: true })).split("\n");
      rest = lines.pop() ?? "";
      for (const line of lines) {
        const event = JSON.parse(line);
        if (event.event === "keepalive" && !event.interval_s) silenceMs = OLD_SILENCE_MS;
        yield event;
        signal?.throwIfAborted();
      }
    }
  } finally {
    signal?.removeEventListener("abort", abort);
    abort();
  }
}

/** Return whether the first keepalive of a node reports no trouble. */
async function isHealthy(node, prefix, token, signal) {
  try {
    for await (const event of events(node, { prefix }, token, signal)) return !event.trouble;
  } catch {
    // A node that does not answer is not healthy.
  }
  return false;
}

/** The records that were yielded, until they expire. */
class Seen {
  #expiries = new Map();
  #purgeAtSize = 1000;

  /** Return whether the record is new. */
  add(record) {
    // A post that was retried on another node has a second digest, but the same id and signature.
    const key = `${record.id}\n${record.signature}`;
    if (record.time_stamp < (this.#expiries.get(key) ?? 0)) return false;
    this.#expiries.set(key, record.expires_at);
    if (this.#expiries.size >= this.#purgeAtSize) {
      for (const [each, expiry] of this.#expiries) {
        if (expiry + REMEMBER_MS < record.time_stamp) this.#expiries.delete(each);
      }
      this.#purgeAtSize = 2 * this.#expiries.size;
    }
    return true;
  }
}
