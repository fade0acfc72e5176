// The dialog that shows one check: its state, the output of its last failure, and its runs with their times.

import { element } from "./dom.js";
import { clock, duration, measured, visible } from "./format.js";
import { WRONG, put } from "./list.js";
import { PAGE } from "./session.js";

const EVERY_MS = 2000;
const TIMEOUT_MS = 5000;
const MINUTE_MS = 60_000;
const YEAR_MS = 365 * 24 * 60 * MINUTE_MS;
const WEEKDAY = new Intl.DateTimeFormat("en-GB", { weekday: "short" });
const DATE = new Intl.DateTimeFormat("en-GB", { dateStyle: "medium" });
const ANCHOR = "#check=";

/** Return the address that opens the page with this check's dialog. */
export const linkTo = (name) => ANCHOR + encodeURIComponent(name);

export class RunsDialog {
  /**
   * @param {() => number} now the node's time
   * @param {(check: any, now: number) => string} stateOf returns the state in words
   */
  constructor(now, stateOf) {
    this.now = now;
    this.stateOf = stateOf;
    this.name = "";
    this.drawn = ""; // Drawing the same again would end a selection.
    this.title = element("h2", { id: "runs-title" });
    this.trouble = element("p", { className: "warning", role: "status" });
    this.content = element("div", { className: "content" });
    const close = element("button", { className: "quiet", onclick: () => this.dialog.close() }, "Close");
    const head = element("div", { className: "line" }, this.title, close);
    const body = element("div", { className: "body" }, head, this.trouble, this.content);
    this.dialog = element("dialog", { id: "runs" }, body);
    this.dialog.setAttribute("aria-labelledby", this.title.id);
    // The body fills the dialog, so only a click on the backdrop has the dialog as its target.
    this.dialog.addEventListener("click", ({ target }) => {
      if (target === this.dialog) this.dialog.close();
    });
    document.body.append(this.dialog);
    setInterval(() => {
      if (this.dialog.open && !document.hidden) this.#load(this.name);
    }, EVERY_MS);
    const linked = new URLSearchParams(location.hash.slice(1)).get("check");
    if (linked) this.open(linked);
  }

  open(name) {
    this.name = name;
    this.drawn = "";
    put(this.title, visible(name));
    put(this.trouble, "");
    this.content.replaceChildren(element("p", { className: "muted" }, "Loading …"));
    if (!this.dialog.open) this.dialog.showModal();
    this.#load(name);
  }

  async #load(name) {
    const { check, trouble } = await fetchCheck(name);
    if (name !== this.name) return;
    put(this.trouble, visible(trouble));
    const now = this.now();
    const key = JSON.stringify([check, Math.floor(now / MINUTE_MS)]);
    if (key === this.drawn) return;
    this.drawn = key;
    // Without an answer, nothing is shown that could be out of date.
    this.content.replaceChildren(...(check ? partsOf(check, this.stateOf(check, now), now) : []));
  }
}

/** Return the check, or else the trouble in words. */
async function fetchCheck(name) {
  // A browser resolves these two in a path, even if they are percent-encoded.
  if (name === "." || name === "..")
    return { check: null, trouble: "A browser cannot send this name. Use dayfly status NAME." };
  try {
    const answer = await fetch(`/v1/checks/${encodeURIComponent(name)}`, {
      headers: { ...PAGE, prefer: "caught-up" },
      cache: "no-store",
      signal: AbortSignal.timeout(TIMEOUT_MS),
    });
    const body = await answer.json();
    if (answer.ok) return { check: body, trouble: "" };
    return { check: null, trouble: `Refused: ${body.detail ?? `status ${answer.status}`}` };
  } catch {
    return { check: null, trouble: "The node does not answer." };
  }
}

function partsOf(check, state, now) {
  const why = check.text.replace(`${check.name} `, "").replace(/^failed(: |$)/, "");
  const verdict = element("p", { className: "verdict" }, visible(why ? `${state}: ${why}` : state));
  verdict.dataset.state = WRONG.includes(check.state) ? "wrong" : check.state;
  return [
    verdict,
    factsOf(check, now),
    ...outputOf(check, now),
    ...plotOf(check.runs, now),
    ...tableOf(check.runs, now),
  ];
}

function factsOf(check, now) {
  const schedule = [check.schedule];
  if (check.values) schedule.push("each value is a report");
  if (check.failures > 1) schedule.push(`rings after ${check.failures} failures in a row`);
  const facts = [
    ["Schedule", schedule.join("; ")],
    [check.due_at > now ? "Due" : "Was due", moment(check.due_at, now)],
  ];
  if (check.runs.length) {
    facts.push(["Last success", runText(check.last_success, now)]);
    facts.push(["Last failure", runText(check.last_failure, now)]);
  } else {
    facts.push(["Last run", `has not run yet; watched since ${moment(check.last_report, now)}`]);
  }
  const cells = facts.flatMap(([label, text]) => [
    element("dt", {}, label),
    element("dd", {}, visible(text)),
  ]);
  return element("dl", {}, ...cells);
}

function outputOf(check, now) {
  if (check.output) {
    const heading = element("h3", {}, `Output of the failure of ${date(check.output_at, now)}`);
    return [heading, element("pre", { className: "payload", tabIndex: 0 }, visible(check.output))];
  }
  if (!check.last_failure || check.keep_output) return [];
  const hint = "The failure's output is not kept. To keep the next one, add --keep-output.";
  return [element("p", { className: "muted" }, hint)];
}

/** Return a bar for each run that was measured, oldest first, or nothing if there are fewer than two. */
function plotOf(runs, now) {
  const timed = runs.filter((run) => run.run_time_ms !== null);
  if (timed.length < 2) return [];
  const times = timed.map((run) => run.run_time_ms);
  const longest = Math.max(...times, 1);
  const bars = timed.map((run) => {
    const bar = element("i", { className: run.result, title: `${run.result}, ${runText(run, now)}` });
    bar.style.height = `${(100 * run.run_time_ms) / longest}%`;
    return bar;
  });
  const labels = {
    high: measured(longest),
    low: "0",
    first: date(timed[0].time_stamp, now),
    last: date(timed.at(-1).time_stamp, now),
  };
  const plot = element(
    "div",
    { className: "plot", role: "img", ariaLabel: `${measured(Math.min(...times))} to ${labels.high}` },
    element("div", { className: "times" }, ...bars),
    ...Object.entries(labels).map(([className, text]) => element("span", { className }, text)),
  );
  return [element("h3", {}, "Run time"), plot];
}

function tableOf(runs, now) {
  if (!runs.length) return [];
  const cells = (name, texts) => texts.map((text) => element(name, {}, text));
  const rows = runs.toReversed().map((run) => {
    const took = run.run_time_ms === null ? "–" : measured(run.run_time_ms);
    const result = [run.result, causeOf(run)].filter(Boolean).join(": ");
    return element(
      "tr",
      { className: run.result },
      ...cells("td", [date(run.time_stamp, now), took, result]),
    );
  });
  const head = element("thead", {}, element("tr", {}, ...cells("th", ["Run ended", "Took", "Result"])));
  return [element("table", {}, head, element("tbody", {}, ...rows))];
}

function runText(run, now) {
  if (!run) return "none";
  const took = run.run_time_ms === null ? "" : `took ${measured(run.run_time_ms)}`;
  return [moment(run.time_stamp, now), took, causeOf(run)].filter(Boolean).join(", ");
}

function causeOf(run) {
  if (run.signal) return `signal ${run.signal}`;
  return run.exit_code === null ? "" : `exit code ${run.exit_code}`;
}

/** "17:20:05" today, "Tue 16 Dec, 17:20:05" within half a year, and otherwise "16 Dec 2025". */
function date(ms, now) {
  if (Math.abs(ms - now) > YEAR_MS / 2) return DATE.format(ms);
  if (new Date(ms).toDateString() === new Date(now).toDateString()) return clock(ms, now);
  return `${WEEKDAY.format(ms)} ${clock(ms, now)}`;
}

/** Return the date with its distance in whole minutes, which is how often the dialog is drawn. */
function moment(ms, now) {
  const minutes = Math.floor(Math.abs(ms - now) / MINUTE_MS);
  if (!minutes) return date(ms, now);
  const span = duration(minutes * MINUTE_MS);
  return `${date(ms, now)} (${ms > now ? `in ${span}` : `${span} ago`})`;
}
