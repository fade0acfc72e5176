import { PAGE, checkSession } from "./session.js";

const TIMEOUT_MS = 5000;

/** GET JSON from the node. Throws on an error status, and if the node is silent. */
export async function ask(path, timeoutMs = TIMEOUT_MS) {
  const answer = await fetch(path, { headers: PAGE, signal: AbortSignal.timeout(timeoutMs) });
  if (answer.status === 401) checkSession();
  if (!answer.ok) throw new Error(`${path}: ${answer.status}`);
  return answer.json();
}
