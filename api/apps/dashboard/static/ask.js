import { sentence } from "./job.js";
import { PAGE, checkSession } from "./session.js";

const TIMEOUT_MS = 5000;
/** A response of 1 MiB needs over two minutes at 64 kbit/s. */
export const LARGE_TIMEOUT_MS = 180_000;

/** GET JSON from the node. Throws on an error status, and if the node is silent. */
export async function ask(path, timeoutMs = TIMEOUT_MS) {
  return (await answerTo(path, {}, timeoutMs)).json();
}

/** Like `ask`, but with more headers, and resolves to the whole response. */
export async function answerTo(path, headers, timeoutMs = TIMEOUT_MS) {
  const answer = await fetch(path, {
    headers: { ...headers, ...PAGE },
    signal: AbortSignal.timeout(timeoutMs),
  });
  if (answer.status === 401) checkSession();
  if (!answer.ok) throw new Error(`${path}: ${answer.status}`);
  return answer;
}

/** GET `/v1/ROUTE/NAME` from a node that has caught up. Return the body if any, and any trouble in words. */
export async function askAbout(route, name, query = {}, timeoutMs = TIMEOUT_MS) {
  // A browser resolves these two in a path, even if they are percent-encoded.
  if (name === "." || name === "..")
    return { body: null, trouble: "A browser cannot send this name. Use the command dayfly." };
  try {
    const answer = await fetch(`/v1/${route}/${encodeURIComponent(name)}?${new URLSearchParams(query)}`, {
      headers: PAGE,
      cache: "no-cache",
      signal: AbortSignal.timeout(timeoutMs),
    });
    const body = await answer.json();
    const doubt = answer.headers.has("dayfly-incomplete")
      ? "This node lacks records, so this may be outdated."
      : "";
    if (answer.ok) return { body, trouble: doubt };
    if (body.code === "catching-up")
      return { body: null, trouble: "This node is still loading records from other nodes." };
    const refusal = sentence(body.detail ?? `the node answered ${answer.status}`);
    return { body: null, trouble: `${refusal} ${doubt}`.trim() };
  } catch {
    return { body: null, trouble: "The node does not answer." };
  }
}
