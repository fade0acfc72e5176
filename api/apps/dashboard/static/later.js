// The panel of scheduled messages.
// Plans are hidden records, which no feed brings, so it polls.

import { ActionDialog, request } from "./action.js";
import { ask, askAbout } from "./ask.js";
import { element } from "./dom.js";
import { clock, count, duration, planWords, visible } from "./format.js";
import { List } from "./list.js";
import { listed } from "./names.js";
import { offers } from "./session.js";

/** The node lists the checks too, so the pause between two polls grows with them: 12 s for 1,000 names. */
const POLL_MS = { least: 2000, perName: 10 };
const PAGE = 1000;
const NAMES_MAX = 10_000;

/** A message without a name is listed under a generated id: a ULID, or on ntfy's routes its own id. */
function isUnnamed({ name, plan }) {
  return /0[0-9a-hjkmnp-tv-z]{25}$/.test(name) || (name === plan.id && /\/[0-9A-Za-z]{12}$/.test(name));
}

function entryOf({ name, plan }) {
  return { name, plan, state: "waiting", heading: isUnnamed({ name, plan }) ? plan.raw.trim() : "" };
}

/** If the text is the heading, the id follows it, because `dayfly retract` needs the id. */
function describe({ name, plan, heading }, now) {
  return [
    plan.due_at <= now
      ? `due since ${clock(plan.due_at, now)}`
      : `will be posted in ${duration(plan.due_at - now)}`,
    heading ? name : "",
    heading ? "" : plan.raw,
  ];
}

function offerCancel(row, { name, plan, heading }, dialog) {
  if (!row.querySelector(".actions"))
    row.append(
      element(
        "span",
        { className: "actions" },
        element("button", { type: "button", className: "quiet" }, "Cancel"),
      ),
    );
  row.lastChild.hidden = !offers("retract", plan.id);
  Object.assign(row.lastChild.firstChild, {
    ariaLabel: `Cancel ${visible(heading || name)}`,
    onclick: () => dialog.open("Cancel", heading || name, () => cancel(name, plan)),
  });
}

/**
 * Cancel a message, unless it has stopped waiting while the question was open: the same request would then
 * retract a posted message, or miss the one that has replaced it. Return the kind of the outcome, and its words.
 */
async function cancel(name, plan) {
  const waiting = async () => (await listed(name, { brief: true }))?.plan;
  const successor = (other) =>
    other && !other.expects ? ` Another message waits under this name: ${planWords(other, Date.now())}.` : "";
  let current;
  try {
    current = await waiting();
  } catch {
    return [
      "bad",
      "The node did not say whether the message still waits, so nothing was cancelled. Try again.",
    ];
  }
  if (current?.id !== plan.id || current.planned !== plan.planned) {
    const { body } = await askAbout("records", plan.id);
    const fate = body
      ? `It was posted at ${clock(body.time_stamp, Date.now())}; you can retract it in its row.`
      : "It no longer waits.";
    return ["partial", `Nothing was cancelled. ${fate}${successor(current)}`];
  }
  const [kind, words, receipt] = await request("Cancel", plan.id);
  if (!receipt) return [kind, words];
  // The request may have waited for a login, or on a slow link. Only a posted value has a `current`.
  const posted = receipt.current ? " It had just been posted, and is now retracted." : "";
  const news = posted + successor(await waiting().catch(() => null));
  return news ? ["partial", `${kind === "good" ? `${words}.` : words}${news}`] : [kind, words];
}

export class Later {
  constructor(panel) {
    const dialog = new ActionDialog("message", panel, () => (this.nextAt = 0));
    this.list = new List(panel, "Waiting", describe, (row, entry) => offerCancel(row, entry, dialog));
    this.entries = [];
    this.doubt = "";
    this.nextAt = 0;
  }

  /** Call this each second. */
  show(now, doubt) {
    if (doubt) this.nextAt = Math.min(this.nextAt, performance.now() + POLL_MS.least);
    else if (!this.asking && performance.now() >= this.nextAt) this.#poll();
    this.list.show(this.entries, now, doubt || this.doubt);
  }

  async #poll() {
    this.asking = true;
    const all = [];
    try {
      let page;
      do {
        page = await ask(
          `/v1/series?${new URLSearchParams({ waiting: "1", brief: "1", partial: "1", limit: String(PAGE), after: all.at(-1)?.name ?? "" })}`,
        );
        all.push(...page.series);
      } while (page.more && page.series.length && all.length < NAMES_MAX);
      this.entries = all
        .filter((entry) => !entry.check && entry.plan)
        .map(entryOf)
        .sort((a, b) => a.plan.due_at - b.plan.due_at);
      this.doubt = page.more
        ? `Only the first ${count(all.length)} names are listed: dayfly list --waiting`
        : "";
    } catch {
      this.doubt = "No answer from this node, so this list may be out of date.";
    }
    this.nextAt = performance.now() + POLL_MS.least + all.length * POLL_MS.perName;
    this.asking = false;
  }
}
