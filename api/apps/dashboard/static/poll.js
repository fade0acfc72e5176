// Follows `/v1/status`, and tells the page with the event `dayfly-status`.

import { PAGE, checkSession } from "./session.js";

const EVERY_MS = 1000;
/** A flood of records causes at most one request in this time. */
const APART_MS = 300;
const TIMEOUT_MS = 5000;
/** A proxy answers with these when its node is gone. The node's own errors have a `detail`. */
export const GATEWAY = [502, 503, 504, 521, 522, 523, 524, 525, 526, 530];
const CAUSES = {
  401: "the node wants a login",
  403: "this login may not read the status",
  429: "too many requests",
};

/** Return the cause of an error response and the node's explanation, or null if it stands for silence. */
async function refusalOf(answer) {
  const detail = (await answer.json().catch(() => null))?.detail;
  if (!detail && GATEWAY.includes(answer.status)) return null;
  return {
    cause: `${CAUSES[answer.status] ?? "the request failed"} (${answer.status})`,
    why: String(detail ?? ""),
  };
}

/**
 * Dispatch `{ body }` after each change, `{ refusal }` after an error response, and neither when the node is
 * silent.
 * Return a function that asks at once.
 *
 * A hidden tab polls too, because its title and icon show the state.
 */
export function followStatus() {
  let [tag, failure, asking, again] = ["", "", false, false];

  async function load() {
    const headers = tag ? { ...PAGE, "if-none-match": tag } : PAGE;
    const answer = await fetch("/v1/status", {
      headers,
      cache: "no-store",
      signal: AbortSignal.timeout(TIMEOUT_MS),
    });
    if (answer.status === 304) return undefined;
    if (answer.status === 401) checkSession();
    if (!answer.ok) return { refusal: await refusalOf(answer) };
    const body = await answer.json();
    tag = answer.headers.get("etag") ?? "";
    return { body };
  }

  async function poll() {
    again = asking; // The running request may have been answered before the change.
    if (asking) return;
    asking = true;
    const detail = await load().catch(() => ({ body: undefined, refusal: null }));
    const before = failure;
    failure = detail && !detail.body ? JSON.stringify(detail) : "";
    if (detail?.body || failure !== before)
      document.dispatchEvent(new CustomEvent("dayfly-status", { detail }));
    if (failure) tag = "";
    await new Promise((resolve) => setTimeout(resolve, APART_MS));
    asking = false;
    if (again && !failure) poll();
  }

  setInterval(poll, EVERY_MS);
  for (const event of ["dayfly-records", "visibilitychange"]) document.addEventListener(event, poll);
  poll();
  return poll;
}
