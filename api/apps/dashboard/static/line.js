// The line that says whether everything is fine, in the header and in the tab's title and icon, and the
// warnings below it.
// The node words the line. Without its answer the state is unknown, whatever it said last.
// While all is fine on a page that opens on the cluster, the line says whether the nodes are in sync.

import { $ } from "./dom.js";
import { visible } from "./format.js";
import { opensOnCluster } from "./layout.js";
import { WRONG } from "./list.js";
import { CONNECTED } from "./status.js";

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
    this.answer = null;
    /** @type {?string[]} */
    this.replication = ["wait", "Connecting"];
    document.addEventListener("dayfly-status", (event) =>
      this.#answered(/** @type {CustomEvent} */ (event).detail),
    );
  }

  named(name) {
    this.name = name;
    this.onTitle([this.words, name].filter(Boolean).join(" · "));
  }

  /** Note what the cluster's panel says about the records of these nodes. */
  replicated(state, words, nodes) {
    const missing = nodes.filter((node) => node.state === "lost" || node.state === "suspect");
    const who = missing.length === 1 ? `${missing[0].name} does` : `${missing.length} nodes do`;
    if (state === "lost")
      this.replication = null; // Only the page's connection has failed.
    else if (missing.length) this.replication = ["suspect", `${who} not answer`];
    else if (state === "up" && !words.startsWith(CONNECTED))
      this.replication = ["member", "One node, no peers"];
    else this.replication = [state, words.replace(CONNECTED, "")];
    if (this.answer) this.#summarize();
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
    this.answer = answer;
    if (answer) this.#summarize();
    else this.show("wait", `Unknown: ${refusal?.cause ?? "no connection"}`);
    this.#warn(answer?.warnings ?? (refusal?.why ? [{ found: refusal.why }] : []));
  }

  #summarize() {
    const { answer, replication } = this;
    if (answer.ok && replication && opensOnCluster(answer)) this.show(replication[0], replication[1]);
    else this.show(stateOf(answer), visible(answer.summary));
    $("health").classList.toggle("repeated", $("health-words").textContent.endsWith(this.words));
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
