// The panel of expected reports and of messages for later. Plans are hidden records, which no feed brings, so it polls.

import { ask } from "./ask.js";
import { clock, count, duration, visible } from "./format.js";

const TICK_MS = 1000;
/** The pause between two polls grows with the list: 12 s for 1,000 names. */
const POLL_MS = { least: 2000, perName: 10 };
/** How long an answer counts beyond the time of the next poll. */
const GRACE_MS = 5000;
const PAGE = 1000;
const NAMES_MAX = 10_000;
const ROWS_MAX = 100;
const TEXT_CHARS = 120;

/** In the order of the list. The value is the symbol in index.html. */
const MARKS = { late: "lost", failed: "lost", due: "suspect", unknown: "wait", paused: "wait", fine: "up", waiting: "member" };
const STATES = Object.keys(MARKS);

const $ = (id) => document.getElementById(id);

/** Return the state of an entry of `/v1/series`, and its words. Only a `fresh` entry can be fine. Pure. */
export function stateOf({ plan, late_since: lateSince, check }, now, fresh) {
  if (check?.state === "paused") return ["paused", `${fresh ? "paused" : "was paused"} until ${clock(check.paused_until, now)}`];
  if (lateSince) return ["late", `${fresh ? "late" : "was late"} since ${clock(lateSince, now)}`];
  if (check?.state === "failed") return ["failed", `failed ${clock(check.last_report, now)}`];
  if (!fresh) return ["unknown", `unknown, was due ${clock(plan.due_at, now)}`];
  if (plan.due_at <= now) return ["due", `due since ${clock(plan.due_at, now)}`];
  const left = duration(plan.due_at - now);
  return plan.expects ? ["fine", `fine, due in ${left}`] : ["waiting", `will be posted in ${left}`];
}

export class Expected {
  /** @param {{now: () => number, connected: boolean, node: ?object}} status */
  constructor(status) {
    this.status = status;
    this.entries = [];
    this.more = false;
    // Both clocks: the steady one may stand still in a suspend, and the other may be set back.
    this.answeredAt = null;
    this.nextAt = 0;
    setInterval(() => this.tick(), TICK_MS);
    document.addEventListener("visibilitychange", () => this.tick());
  }

  tick() {
    if (!this.status.connected) [this.answeredAt, this.nextAt] = [null, 0];
    else if (!document.hidden && !this.asking && performance.now() >= this.nextAt) this.#poll();
    this.#draw();
  }

  #pauseMs() {
    return POLL_MS.least + this.entries.length * POLL_MS.perName;
  }

  async #poll() {
    this.asking = true;
    try {
      const [entries, askedAt] = [[], [Date.now(), performance.now()]];
      let page;
      do {
        page = await ask(`/v1/series?${new URLSearchParams({ waiting: 1, brief: 1, limit: PAGE, after: entries.at(-1)?.name ?? "" })}`);
        entries.push(...page.series.map(lean));
      } while (page.more && page.series.length && entries.length < NAMES_MAX);
      Object.assign(this, { entries: entries.filter((entry) => entry.plan || entry.late_since), more: page.more, answeredAt: askedAt });
    } catch {
      this.answeredAt = null;
    }
    this.nextAt = performance.now() + this.#pauseMs();
    this.asking = false;
    this.#draw();
  }

  /** Return why the entries cannot be trusted, or an empty text. */
  #doubt() {
    const [wall, steady] = this.answeredAt ?? [-Infinity, -Infinity];
    if (!this.status.connected) return "No connection to this node, so this list may be out of date.";
    if (Math.max(Date.now() - wall, performance.now() - steady) > this.#pauseMs() + GRACE_MS) return "No recent answer from this node, so this list may be out of date.";
    return this.status.node?.ready ? "" : "This node is still catching up, so this list may be out of date.";
  }

  #draw() {
    const panel = $("expected");
    if (!this.entries.length && panel.contains(document.activeElement)) $("feed").focus({ preventScroll: true });
    panel.hidden = !this.entries.length;
    const [now, doubt] = [this.status.now(), this.#doubt()];
    const rows = this.entries.map((entry) => [entry, ...stateOf(entry, now, !doubt)]);
    rows.sort((a, b) => STATES.indexOf(a[1]) - STATES.indexOf(b[1])); // stable: by name within a state
    const counts = STATES.map((state) => [rows.filter((row) => row[1] === state).length, state]).filter(([n]) => n);
    const listed = (some) => some.map(([n, state]) => `${count(n)} ${state}`).join(" · ");
    $("expected-count").dataset.late = listed(counts.filter(([, state]) => MARKS[state] === "lost")); // views.js shows this on the view's button
    put($("expected-count"), listed(counts));
    put($("expected-doubt"), doubt || (this.more ? `Only the first ${count(rows.length)} names are checked.` : ""));
    put($("expected-more"), rows.length > ROWS_MAX ? `${count(rows.length - ROWS_MAX)} more: dayfly list --waiting` : "");
    const list = $("expected-list");
    while (list.children.length > rows.length) list.lastChild.remove();
    rows.slice(0, ROWS_MAX).forEach(([{ name, text }, state, words], at) => {
      const row = list.children[at] ?? list.appendChild($("expected-row").content.firstElementChild.cloneNode(true));
      if (row.dataset.state !== state) row.querySelector("use").setAttribute("href", `#mark-${MARKS[state]}`);
      row.dataset.state = state;
      put(row.querySelector(".name"), visible(name));
      put(row.querySelector(".state"), words);
      put(row.querySelector(".text"), visible(text));
    });
  }
}

/** The text of an expectation is its alarm, which would mislead beside "fine". */
function lean({ name, plan: waiting, late_since, check }) {
  const plan = check ? { due_at: check.due_at, expects: true } : waiting;
  const text = plan && !plan.expects ? plan.raw : "";
  return { name, late_since, check, plan: plan && { due_at: plan.due_at, expects: plan.expects }, text: text.length > TEXT_CHARS ? `${text.slice(0, TEXT_CHARS)} …` : text };
}

/** Setting the same text again would end a selection, and make screen readers repeat it. */
function put(element, text) {
  if (element.textContent !== text) element.textContent = text;
}
