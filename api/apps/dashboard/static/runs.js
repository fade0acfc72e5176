// The dialog that shows one check: its state, the output of its last failure, and its runs with their times.

import { LARGE_TIMEOUT_MS, askAbout } from "./ask.js";
import { addDialog, keepLoading } from "./dialog.js";
import { element } from "./dom.js";
import { clock, duration, measured, visible } from "./format.js";
import { WRONG, put } from "./list.js";

const MINUTE_MS = 60_000;
const YEAR_MS = 365 * 24 * 60 * MINUTE_MS;
const WEEKDAY = new Intl.DateTimeFormat("en-GB", { weekday: "short" });
const DATE = new Intl.DateTimeFormat("en-GB", { dateStyle: "medium" });

/** Return the runs or results with the late periods between them, oldest first. A period has the result "late". */
export function timeline(runs, latePeriods) {
  const late = latePeriods.map((period) => ({ ...period, result: "late", time_stamp: period.since }));
  return [...late, ...runs].toSorted((a, b) => a.time_stamp - b.time_stamp);
}

export function lateText({ since, until }, now) {
  if (until === null) return `late since ${date(since, now)}`;
  return `late from ${date(since, now)} to ${date(until, now)}`;
}

/**
 * @param {() => number} now the node's time
 * @param {(check: any, now: number) => string} stateOf returns the state in words
 */
export function addRunsDialog(now, stateOf) {
  addDialog("runs", "check", (name, closed) => {
    const warning = element("p", { className: "warning", role: "status" });
    const content = element(
      "div",
      { className: "content" },
      element("p", { className: "muted" }, "Loading …"),
    );
    let drawn = ""; // Drawing the same again would end a selection.
    keepLoading(async () => {
      const { body: check, trouble } = await askAbout("checks", name, {}, LARGE_TIMEOUT_MS);
      put(warning, visible(trouble));
      const key = JSON.stringify([check, Math.floor(now() / MINUTE_MS)]);
      if (key === drawn) return;
      drawn = key;
      // Without an answer, nothing is shown that could be out of date.
      content.replaceChildren(...(check ? partsOf(check, stateOf(check, now()), now()) : []));
    }, closed);
    return [warning, content];
  });
}

function partsOf(check, state, now) {
  const why = check.text.replace(`${check.name} `, "").replace(/^failed(: |$)/, "");
  const verdict = element("p", { className: "verdict" }, visible(why ? `${state}: ${why}` : state));
  verdict.dataset.state = WRONG.includes(check.state) ? "wrong" : check.state;
  return [
    verdict,
    factsOf(check, now),
    ...outputOf(check, now),
    ...plotOf(check, now),
    ...tableOf(check, now),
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
  if (check.shared_by.length) {
    const risk = "A success of one hides a failure or the silence of another.";
    facts.push([
      "Shared by",
      `${check.shared_by.join(", ")}. ${risk} To watch each, give each a name of its own.`,
    ]);
  }
  for (const run of check.open_runs)
    facts.push(["Started", `${moment(run.started, now)}${whereOf(run)}, and has not ended`]);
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
  const hint =
    "The failure's output is not kept. To keep the next one, add --keep-output to the line that has the check's --within or --cron.";
  return [element("p", { className: "muted" }, hint)];
}

/** Return a bar for each measured run and a gap for each late period, or nothing with fewer than two bars. */
function plotOf(check, now) {
  const timed = check.runs.filter((run) => run.run_time_ms !== null);
  if (timed.length < 2) return [];
  const times = timed.map((run) => run.run_time_ms);
  const longest = Math.max(...times, 1);
  const bars = timeline(timed, check.late_periods).map((run) => {
    if (run.result === "late") return element("i", { className: "late", title: lateText(run, now) });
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

function tableOf(check, now) {
  if (!check.runs.length) return [];
  const hasSenders = check.runs.some(senderOf);
  const columns = ["Run ended", ...(hasSenders ? ["From"] : []), "Took", "Result"];
  const cells = (name, texts) => texts.map((text) => element(name, {}, visible(text)));
  const cellsOf = (run) => {
    if (run.result === "late") return [element("td", { colSpan: columns.length }, lateText(run, now))];
    const took = run.run_time_ms === null ? "–" : measured(run.run_time_ms);
    const sender = hasSenders ? [senderOf(run) || "–"] : [];
    const result = [run.result, causeOf(run)].filter(Boolean).join(": ");
    return cells("td", [date(run.time_stamp, now), ...sender, took, result]);
  };
  const rows = timeline(check.runs, check.late_periods)
    .toReversed()
    .map((run) => element("tr", { className: run.result }, ...cellsOf(run)));
  const head = element("thead", {}, element("tr", {}, ...cells("th", columns)));
  return [element("table", {}, head, element("tbody", {}, ...rows))];
}

function runText(run, now) {
  if (!run) return "none";
  const took = run.run_time_ms === null ? "" : `took ${measured(run.run_time_ms)}`;
  return [moment(run.time_stamp, now) + whereOf(run), took, causeOf(run)].filter(Boolean).join(", ");
}

function whereOf(run) {
  if (run.host) return ` on ${run.host}`;
  return run.token ? ` with token ${run.token}` : "";
}

function senderOf(run) {
  return run.token ? `token ${run.token}` : run.host;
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
