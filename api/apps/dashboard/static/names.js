// Asks the node about one name. Both functions throw if it does not answer.

import { LARGE_TIMEOUT_MS, ask } from "./ask.js";
import { isValue } from "./series.js";

/**
 * Return the node's entry for a name in `/v1/series`, or undefined. With `brief`, its texts are cut. Without
 * `partial`, the node must have caught up.
 */
export async function listed(name, { brief = false, partial = true } = {}) {
  const query = new URLSearchParams({ prefix: name, limit: "1", brief: `${brief}`, partial: `${partial}` });
  const { series } = await ask(`/v1/series?${query}`, brief ? undefined : LARGE_TIMEOUT_MS);
  return series[0]?.name === name ? series[0] : undefined;
}

/** Return the current value of a name, or null. Browsers would log the 404 of `/v1/series/NAME` as an error. */
export async function currentOf(name) {
  const entry = await listed(name);
  if (entry) return entry.newest;
  // A name is not listed if its only record has it as its id, as the first version of a file does.
  const query = new URLSearchParams({ name, newest: "1", partial: "1" });
  return (await ask(`/v1/records?${query}`, LARGE_TIMEOUT_MS)).records.findLast(isValue) ?? null;
}
