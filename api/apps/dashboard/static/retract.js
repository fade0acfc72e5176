// Retracts a record or its whole name, after one question, and says what is current afterwards.
// It ends no check and cancels no scheduled message: the node refuses such a name, so it is not offered.

import { $ } from "./dom.js";
import { manifestIn } from "./file.js";
import { areBack, caveats, clock, count, plural, quoted, UNRETRACTED, visible } from "./format.js";
import { sentence } from "./job.js";
import { currentOf, listed } from "./names.js";
import { nameOf } from "./series.js";
import { offers, send } from "./session.js";

const TIMEOUT = "5s";
/** How long to show a good result. A bad one stays, because the user has to do something. */
const RESULT_MS = 10_000;

export const mayRetract = (record) => offers("retract", record.id) || offers("retract", nameOf(record));

/** The row is removed by the feed's `retracted` event, not here. */
export async function retract(record) {
  const name = nameOf(record);
  const choice = await question(record);
  if (!choice) return;
  show("", "Retracting …");
  // The question may have been open for long. A node that is catching up may not know all values.
  const entry = await entryOf(record, { partial: choice === "one" && !hasName(record) });
  // Only the retraction of a name also ends the earlier values on a node that is cut off.
  const byName = choice === "all" || (isWholeName(record, entry) && offers("retract", name));
  const [route, target] = byName ? ["series", name] : ["records", record.id];
  // A browser resolves these two in a path, even if they are percent-encoded.
  if (target === "." || target === "..")
    return show("bad", `A browser cannot send this id. Run: dayfly retract ${target}`);
  try {
    const query = `${byName ? "only_values=1&" : ""}wait=all&timeout=${TIMEOUT}`;
    const path = `/v1/${route}/${encodeURIComponent(target)}?${query}`;
    const sent = await send(path, { method: "DELETE" }, (why) => show("bad", why));
    if (!sent) return;
    const { answer, receipt } = sent;
    if (!answer.ok) return show("bad", receipt.detail ?? `The node answered ${answer.status}.`);
    showReceipt(receipt, answer.status === 202, await leftWords(record, entry));
  } catch {
    show("bad", "The node did not answer, so it may or may not be retracted. Try again.");
  }
}

/** @type {?{lost: string[], correct: () => void}} The nodes that the result calls lost, and how to take that back. */
let awaited = null;

/** Correct a result that calls nodes lost, once they have caught up. */
export function reviewRetraction(nodes) {
  if (awaited && areBack(awaited.lost, nodes)) awaited.correct();
}

function showReceipt({ reach, warning }, fallsShort, left) {
  const words = [reachWords(reach), sentence(warning), left];
  show(fallsShort || reach?.lost || warning ? "partial" : "good", words.filter(Boolean).join(" "));
  if (!reach?.lost) return;
  const back = `${reach.lost.join(", ")} ${reach.lost.length === 1 ? "has" : "have"} caught up since.`;
  const correct = () => showReceipt({ reach: { ...reach, lost: undefined }, warning }, fallsShort, back);
  awaited = { lost: reach.lost, correct };
}

const UNKNOWN = "The node did not say what else this name has.";

/** Whether the record is a value or a file, and no plain text. */
const hasName = (record) => Boolean(record.attributes.series || manifestIn(record));

/** Return the entry of the record's name in `/v1/series`, or null if the node does not give it. */
function entryOf(record, { partial }) {
  return listed(nameOf(record), { brief: true, partial }).then(
    (entry) => entry ?? { count: 1, newest: record }, // The node does not list a name that is only an id.
    () => null,
  );
}

/** Return why the name as a whole must stay, or an empty text. */
function keptWords({ check, plan }) {
  if (check) return "This name is a check. To delete it with its values, press End in its row under Checks.";
  return plan
    ? "This name has a scheduled message. To delete all values, cancel it under Waiting first."
    : "";
}

function isWholeName(record, entry) {
  return hasName(record) && entry?.count === 1 && entry.newest?.id === record.id && !keptWords(entry);
}

let questions = 0;

/** Resolves to "one" or "all", or to an empty text if the user cancels. */
function question(record) {
  const [dialog, number] = [$("retract"), ++questions];
  $("retract-title").textContent =
    `Retract this ${manifestIn(record) ? "file" : hasName(record) ? "value" : "text"}?`;
  $("retract-id").textContent = visible(nameOf(record));
  $("retract-which").textContent = "Asking the node …";
  // No button may change its meaning under the pointer, so they wait for the node's answer.
  $("retract-one").hidden = $("retract-all").hidden = true;
  entryOf(record, { partial: true }).then((entry) => number === questions && offerChoices(record, entry));
  dialog.returnValue = "";
  dialog.showModal();
  return new Promise((resolve) =>
    dialog.addEventListener("close", () => resolve(dialog.returnValue), { once: true }),
  );
}

function offerChoices(record, entry) {
  const kept = entry ? keptWords(entry) : UNKNOWN;
  const several = entry?.count > 1 ? plural(entry.count, manifestIn(record) ? "version" : "value") : "";
  const which = several && `It has ${several}. This one is ${described(record)}.`;
  $("retract-which").textContent = visible([which, kept].filter(Boolean).join(" "));
  $("retract-all").textContent = `All ${several}`;
  $("retract-all").hidden = !several || Boolean(kept) || !offers("retract", nameOf(record));
  $("retract-one").textContent = several || kept ? "Only this one" : "Retract";
  $("retract-one").className = $("retract-all").hidden ? "strong" : "quiet";
  $("retract-one").hidden = false;
}

function described(record) {
  const time = clock(record.time_stamp, Date.now());
  return `${manifestIn(record) ? "the version" : quoted(record.raw)} of ${time}`;
}

/** A name that had nothing left to retract may get no `reach`. */
function reachWords(reach) {
  if (!reach) return "Retracted.";
  const { ok, of, ms } = reach;
  return `Retracted on ${ok}/${plural(of, "node")} in ${count(ms)} ms.${caveats(reach, "may still serve it", UNRETRACTED)}`;
}

/** Say what the record's name has now. `entry` is from before the retraction. */
async function leftWords(record, entry) {
  const name = nameOf(record);
  if (entry?.check) return `The check stays, and its state is “${entry.check.state}”.`;
  if (!hasName(record) && entry?.count === 1) return "";
  try {
    const current = await currentOf(name);
    if (!current) return `${name} ${manifestIn(record) ? "is gone" : "has no value now"}.`;
    // The row of a plain text does not know that its id is also a name.
    if (!record.attributes.series) document.dispatchEvent(new CustomEvent("dayfly-undone", { detail: name }));
    return `${name} is now ${described(current)}.`;
  } catch {
    return `The node did not say whether ${name} has another value.`;
  }
}

let timer;

function show(kind, text) {
  clearTimeout(timer);
  awaited = null;
  for (const place of document.querySelectorAll(".retraction")) {
    place.setAttribute("data-kind", kind);
    place.textContent = visible(text);
  }
  if (text) document.querySelector("dialog[open] .retraction")?.scrollIntoView({ block: "nearest" });
  if (kind === "good") timer = setTimeout(() => show("", ""), RESULT_MS);
}
