// The line that says whether everything is fine, in the header and in the tab's title and icon, and the
// warnings below it.
// The node words the line. Without its answer the state is unknown, whatever it said last.

import { $ } from "./dom.js";
import { visible } from "./format.js";
import { WRONG } from "./list.js";
import { readsEverything } from "./session.js";

/** The colour and the sign of the tab's icon, for each state but "member", which keeps the logo. */
const ICONS = {
  up: ["#17703f", "m9 16.500 5 5 9-10"],
  suspect: ["#a86400", "M16 8v10M16 24v.1"],
  lost: ["#c42b1f", "m10 10 12 12M22 10 10 22"],
  wait: ["#6b7178", "M11 12a5 5 0 1 1 7.500 4.300C17 17.200 16 17.800 16 19M16 25v.1"],
};

/** Return the state for an answer of `/v1/status`. It names a mark in index.html. Pure. */
function stateOf({ ok, checks, machines, destinations }) {
  if (!ok)
    return [...checks, ...machines, ...destinations].some(({ state }) => WRONG.includes(state))
      ? "lost"
      : "suspect";
  return checks.length || destinations.length || machines.length > 1 ? "up" : "member";
}

/** The icon is part of its URL, because a node that is gone cannot serve one. */
function iconOf(state) {
  if (!(state in ICONS)) return "/static/icon.svg";
  const [colour, sign] = ICONS[state];
  const svg = `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 32 32"><circle cx="16" cy="16" r="16" fill="${colour}"/><path d="${sign}" fill="none" stroke="#fff" stroke-width="4" stroke-linecap="round" stroke-linejoin="round"/></svg>`;
  return `data:image/svg+xml,${encodeURIComponent(svg)}`;
}

export class Line {
  /** @param {(title: string) => void} onTitle */
  constructor(onTitle) {
    this.onTitle = onTitle;
    this.name = "";
    this.words = "";
    this.warned = "";
    this.watchesNothing = false;
    this.hasRecords = true;
    // A line that is run as it stands must not send alarms to a topic that others read.
    $("step-topic").textContent =
      `dayfly-${Array.from(crypto.getRandomValues(new Uint8Array(10)), (byte) => byte.toString(16).padStart(2, "0")).join("")}`;
    document.addEventListener("dayfly-status", (event) =>
      this.#answered(/** @type {CustomEvent} */ (event).detail),
    );
  }

  named(name) {
    this.name = name;
    this.onTitle([this.words, name].filter(Boolean).join(" · "));
  }

  counted(records) {
    this.hasRecords = records > 0;
    this.#offerSteps();
  }

  show(state, words) {
    if ($("line").dataset.state !== state) {
      $("line").dataset.state = state;
      $("line-mark").setAttribute("href", `#mark-${state}`);
      $("icon").setAttribute("href", iconOf(state));
    }
    if (words !== this.words) $("line-words").textContent = this.words = words;
    this.named(this.name);
  }

  #answered({ body: answer, refusal }) {
    if (answer) this.show(stateOf(answer), visible(answer.summary));
    else this.show("wait", `Unknown: ${refusal?.cause ?? "no connection"}`);
    this.#warn(answer?.warnings ?? (refusal?.why ? [{ found: refusal.why }] : []));
    this.watchesNothing = answer?.checks.length === 0;
    $("step-destination").hidden = answer?.destinations.length > 0;
    $("step-machine").hidden = answer?.machines.length > 1;
    this.#offerSteps();
  }

  #offerSteps() {
    $("steps").hidden = this.hasRecords || !this.watchesNothing || !readsEverything();
  }

  /** Drawing the same warnings again would end the selection of somebody who copies a fix. */
  #warn(warnings) {
    if (this.warned === JSON.stringify(warnings)) return;
    this.warned = JSON.stringify(warnings);
    const span = (className, text) =>
      Object.assign(document.createElement("span"), { className, textContent: visible(text) });
    $("warnings").replaceChildren(
      ...warnings.map(({ found, fix }) => {
        const row = document.createElement("li");
        row.append(span("warning", `Warning: ${found}`), " ", span("muted", fix ? `Fix: ${fix}` : ""));
        return row;
      }),
    );
  }
}
