// The feed's news can overtake the answer to a request, which would then bring a removed record back.

import { nameOf } from "./series.js";

export class Gone {
  /** @type {Set<{keys: Set<string>, ends: Map<string, number>}>} What was removed during each open request. */
  requests = new Set();

  /** A record was removed. `key` is its id or its digest. */
  add(key) {
    for (const { keys } of this.requests) keys.add(key);
  }

  /** The values of a name were removed, up to this time stamp. */
  end(name, untilMs) {
    for (const { ends } of this.requests) ends.set(name, Math.max(untilMs, ends.get(name) ?? 0));
  }

  /**
   * Wait for a request. Resolves to its result, and to a test of whether a record was removed meanwhile.
   * @returns {Promise<[any, (record: any) => boolean]>}
   */
  async during(request) {
    const [keys, ends] = [new Set(), new Map()];
    const removed = { keys, ends };
    this.requests.add(removed);
    const result = await request.finally(() => this.requests.delete(removed));
    const isGone = (record) =>
      keys.has(record.digest) || keys.has(record.id) || record.time_stamp <= ends.get(nameOf(record));
    return [result, isGone];
  }
}
