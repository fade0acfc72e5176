// Retracts a record, after one confirmation.

import { $ } from "./dom.js";
import { send } from "./session.js";
import { caveats, count, plural, visible } from "./format.js";

const TIMEOUT = "5s";
/** How long to show a good result. A bad one stays, because the user has to do something. */
const RESULT_MS = 10_000;

/** The row is removed by the feed's `retracted` event, not here. */
export async function retract(id) {
  // A browser resolves these two in a path, even if they are percent-encoded.
  if (id === "." || id === "..")
    return show("bad", `A browser cannot send this id. Run: dayfly retract ${id}`);
  $("retract-id").textContent = visible(id);
  $("retract").returnValue = "";
  $("retract").showModal();
  await new Promise((resolve) => $("retract").addEventListener("close", resolve, { once: true }));
  if ($("retract").returnValue !== "ok") return;
  try {
    const path = `/v1/records/${encodeURIComponent(id)}?wait=all&timeout=${TIMEOUT}`;
    const sent = await send(path, { method: "DELETE" }, (why) => show("bad", why));
    if (!sent) return;
    const { answer, receipt } = sent;
    if (answer.ok)
      show(answer.status === 202 || receipt.reach.lost ? "partial" : "good", outcome(receipt.reach));
    else show("bad", receipt.detail);
  } catch {
    show("bad", "The node did not answer, so the text may or may not be retracted. Try again.");
  }
}

function outcome(reach) {
  const { ok, of, ms } = reach;
  const gone = `Retracted on ${ok}/${plural(of, "node")} in ${count(ms)} ms.`;
  return gone + caveats(reach, "may still serve the text");
}

let timer;

function show(kind, text) {
  clearTimeout(timer);
  $("feed-result").dataset.kind = kind;
  $("feed-result").textContent = visible(text);
  if (kind === "good") timer = setTimeout(() => $("feed-result").replaceChildren(), RESULT_MS);
}
