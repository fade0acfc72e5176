// The panels of checks, machines, destinations and scheduled messages.

import { checkControls } from "./checks.js";
import { $ } from "./dom.js";
import { count, duration } from "./format.js";
import { Later } from "./later.js";
import { List } from "./list.js";
import { followStatus } from "./poll.js";
import { addRunsDialog } from "./runs.js";

const TICK_MS = 1000;
const MINUTE_MS = 60_000;
/** As many checks as a laptop's screen has room for are shown unasked. */
const CHECKS_SHOWN = 15;
const TIME = new Intl.DateTimeFormat("en-GB", { timeStyle: "short" });
const DATE = new Intl.DateTimeFormat("en-GB", { day: "numeric", month: "short" });
const YEAR = new Intl.DateTimeFormat("en-GB", { dateStyle: "medium" });

const joined = (...parts) => parts.filter(Boolean).join(" · ");

/** "17:20" today, "16 Dec, 17:20" within half a year, and otherwise "16 Dec 2025". */
function when(ms, now) {
  if (Math.abs(ms - now) > 180 * 24 * 60 * MINUTE_MS) return YEAR.format(ms);
  return new Date(ms).toDateString() === new Date(now).toDateString()
    ? TIME.format(ms)
    : `${DATE.format(ms)}, ${TIME.format(ms)}`;
}

/** Coarse steps keep the page still. */
function ago(ms, now) {
  const step = now - ms < MINUTE_MS ? 10_000 : MINUTE_MS;
  return now - ms < step ? "just now" : `${duration(Math.floor((now - ms) / step) * step)} ago`;
}

function stateOfCheck(check, now) {
  if (check.state === "paused") return `paused until ${when(check.paused_until, now)}`;
  if (check.state === "late") return `late since ${when(check.due_at, now)}`;
  return check.state;
}

function describeCheck(check, now) {
  const [schedule] = check.schedule.split(" ("); // The dialog has the zone and the grace.
  const hasRun = check.results.length > 0;
  const last = hasRun ? `last report ${ago(check.last_report, now)}` : "has not run yet";
  const due = check.due_at > now && `due by ${when(check.due_at, now)}`.replaceAll(" ", "\u00a0");
  const text = !hasRun && check.state === "up" ? "" : check.text;
  return [stateOfCheck(check, now), joined(schedule, last, due), text];
}

function describeMachine({ state, since, watched, own, paused_until: until }, now) {
  const words =
    state === "paused" && until
      ? `paused until ${when(until, now)}`
      : since
        ? `${state} since ${when(since, now)}`
        : state;
  return [words, joined(own && "this node", !watched && "not watched")];
}

function describeDestination(
  { state, url, last_success: success, last_error: error, last_error_at: errorAt, waiting },
  now,
) {
  const details = joined(
    url,
    success ? `last success ${ago(success, now)}` : "nothing sent yet",
    waiting && `${count(waiting)} waiting`,
  );
  return [state, details, state === "failing" && error ? joined(errorAt && when(errorAt, now), error) : ""];
}

/** @param {{now: () => number, node: ?{ready: boolean}}} status */
export function start(status) {
  let [latest, answers] = [null, true];
  const refresh = followStatus();
  addRunsDialog(() => status.now(), stateOfCheck);
  const lists = {
    checks: new List($("checks"), "Checks", describeCheck, checkControls($("checks"), refresh)),
    machines: new List($("machines"), "Machines", describeMachine),
    destinations: new List($("destinations"), "Destinations", describeDestination),
  };
  lists.checks.least = CHECKS_SHOWN;
  const later = new Later($("later"));

  function draw() {
    if (!latest) return;
    const doubt = !answers
      ? "No status from this node, so this list may be out of date."
      : status.node?.ready === false
        ? "This node is catching up, so this list may be out of date."
        : "";
    for (const [name, list] of Object.entries(lists)) list.show(latest[name], status.now(), doubt);
    if (!document.hidden) later.show(status.now(), doubt);
  }

  document.addEventListener("dayfly-status", (event) => {
    const { body } = /** @type {CustomEvent} */ (event).detail;
    [latest, answers] = [body ?? latest, Boolean(body)];
    draw();
  });
  document.addEventListener("visibilitychange", draw);
  setInterval(() => document.hidden || draw(), TICK_MS);
}
