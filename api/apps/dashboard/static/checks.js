// What only the row of a check has: the link to its runs, the strip of its results, and the dialog that
// pauses, resumes or ends it.

import { fragmentOf, navigate } from "./address.js";
import { clock, visible } from "./format.js";
import { put, refocus } from "./list.js";
import { element } from "./dom.js";
import { lateText, timeline } from "./runs.js";
import { offers, send } from "./session.js";

const RESULTS = 10;
const LENGTHS = {
  "1h": "1 hour",
  "4h": "4 hours",
  "12h": "12 hours",
  "1d": "1 day",
  "3d": "3 days",
  "7d": "1 week",
  "30d": "30 days",
};
/** The node itself waits some seconds for the other nodes. */
const TIMEOUT_MS = 20_000;

/** `risk` is what a node may do that has not confirmed. An action without `about` needs no confirmation. */
const ACTIONS = {
  Pause: {
    method: "PUT",
    route: "pauses",
    done: "Paused",
    risk: "ring",
    about: "No node rings for it meanwhile. Reports still count.",
  },
  Resume: { method: "DELETE", route: "pauses", done: "Resumed", risk: "hold back its alarms", about: "" },
  End: {
    method: "DELETE",
    route: "series",
    done: "Ended",
    risk: "ring",
    about:
      "All nodes delete the check, its results and the values of this name. A job that still runs “dayfly expect” defines it again.",
  },
};

/** Return the `extend` of the list in `panel`. `refresh` is called after each request. */
export function checkControls(panel, refresh) {
  const dialog = new ActionDialog(panel, refresh);
  return (row, check, now) => {
    if (!row.querySelector(".strip")) {
      linkRow(row, check.name);
      const button = () =>
        element("button", {
          type: "button",
          className: "quiet",
          onclick: ({ target }) => dialog.open(target.textContent, check.name),
        });
      row.append(
        element("span", { className: "strip", role: "img" }),
        element("span", { className: "actions" }, button(), button()),
      );
    }
    drawStrip(row.querySelector(".strip"), check, now);
    const actions = row.lastChild;
    actions.hidden = !offers("retract", check.name);
    [check.state === "paused" ? "Resume" : "Pause", "End"].forEach((verb, at) => {
      if (actions.children[at].textContent !== verb)
        Object.assign(actions.children[at], {
          textContent: verb,
          ariaLabel: `${verb} ${visible(check.name)}`,
        });
    });
  };
}

/** Let a click anywhere in the row open the runs. The name is a link, for the keyboard and for a new tab. */
function linkRow(row, name) {
  const link = element("a", { href: fragmentOf({ check: name }), ariaHasPopup: "dialog" }, visible(name));
  row.querySelector(".name").replaceChildren(link);
  row.addEventListener("click", (event) => {
    const isSelecting = event.target !== link && !getSelection()?.isCollapsed;
    if (event.target.closest("button") || event.ctrlKey || event.metaKey || isSelecting) return;
    event.preventDefault();
    navigate({ check: name });
  });
}

function drawStrip(strip, check, now) {
  // The row itself shows whether the check is late now.
  const ended = check.late_periods.filter(({ until }) => until !== null);
  const results = timeline(check.results, ended).slice(-RESULTS);
  const key = JSON.stringify([results, new Date(now).getDate()]);
  if (strip.dataset.key === key) return;
  strip.dataset.key = key;
  strip.ariaLabel = `Last results, oldest first: ${results.map(({ result }) => result).join(", ") || "none"}`;
  const unused = Array.from({ length: RESULTS - results.length }, () => element("i"));
  strip.replaceChildren(
    ...unused,
    ...results.map((each) => {
      const title =
        each.result === "late" ? lateText(each, now) : `${each.result}, ${clock(each.time_stamp, now)}`;
      return element("i", { className: each.result, title });
    }),
  );
}

/**
 * A refusal or a missing confirmation stays in the dialog until the user closes it, because the row may be
 * gone by then.
 */
class ActionDialog {
  constructor(panel, refresh) {
    this.refresh = refresh;
    this.job = { verb: "", name: "", busy: false };
    this.title = element("h2", { id: "check-action-title" });
    this.name = element("p", { id: "check-action-name" });
    this.about = element("p", { id: "check-action-about" });
    this.length = element(
      "select",
      {},
      ...Object.entries(LENGTHS).map(([value, words]) => new Option(words, value)),
    );
    this.label = element("label", {}, "For", this.length);
    this.result = element("p", { className: "result", role: "alert" });
    this.cancel = element("button", {
      type: "button",
      className: "quiet",
      onclick: () => this.dialog.close(),
    });
    this.confirm = element("button", { className: "strong" });
    this.says = element("p", { className: "hidden", role: "status" });
    const form = element(
      "form",
      { method: "dialog" },
      this.title,
      this.name,
      this.about,
      this.label,
      this.result,
      element("div", { className: "line" }, this.cancel, this.confirm),
    );
    form.addEventListener("submit", (event) => {
      event.preventDefault();
      this.#run(this.job);
    });
    this.dialog = element("dialog", { id: "check-action" }, form);
    this.dialog.setAttribute("aria-labelledby", this.title.id);
    this.dialog.setAttribute("aria-describedby", `${this.name.id} ${this.about.id}`);
    this.dialog.addEventListener(
      "close",
      () => panel.contains(document.activeElement) || this.dialog.open || refocus(panel),
    );
    document.body.append(this.dialog, this.says);
  }

  open(verb, name) {
    if (this.job.busy && this.job.verb === verb && this.job.name === name && !ACTIONS[verb].about) return;
    this.job = { verb, name, busy: false };
    if (ACTIONS[verb].about) this.#show(this.job);
    else this.#run(this.job);
  }

  /** With a `kind`, the dialog shows an outcome, and can only be closed. */
  #show({ verb, name }, kind = "", outcome = "") {
    const prefix =
      verb === "Pause" && name.endsWith("/")
        ? " This name is a prefix, so the pause covers all names under it."
        : "";
    put(this.title, kind ? `${verb} a check` : `${verb} this check?`);
    put(this.name, visible(name));
    put(this.about, ACTIONS[verb].about + prefix);
    put(this.confirm, verb);
    put(this.cancel, kind ? "Close" : "Cancel");
    this.about.hidden = this.confirm.hidden = Boolean(kind);
    this.label.hidden = Boolean(kind) || verb !== "Pause";
    this.confirm.ariaDisabled = null;
    this.result.dataset.kind = kind;
    put(this.result, visible(outcome));
    if (!this.dialog.open) this.dialog.showModal();
    if (kind) this.cancel.focus();
  }

  async #run(job) {
    if (job.busy) return;
    job.busy = true;
    this.confirm.ariaDisabled = "true";
    put(this.result, "Waiting for the nodes …");
    const [kind, outcome] = await request(job.verb, job.name, this.length.value);
    job.busy = false;
    this.refresh();
    if (kind !== "good") return this.#show(job, kind, outcome);
    put(this.says, visible(outcome));
    if (job === this.job) this.dialog.close();
  }
}

/** Return the kind of the outcome, and its words. */
async function request(verb, name, length) {
  const { method, route, done, risk } = ACTIONS[verb];
  // A browser resolves these two in a path, even if they are percent-encoded.
  if (name === "." || name === "..")
    return ["bad", "A browser cannot send this name. Use the dayfly command."];
  const path = `/v1/${route}/${encodeURIComponent(name)}${verb === "Pause" ? `?for=${length}` : ""}`;
  const limit = new AbortController();
  const timer = setTimeout(() => limit.abort(), TIMEOUT_MS);
  try {
    // A login may take longer.
    const sent = await send(path, { method, headers: {}, signal: limit.signal }, () => clearTimeout(timer));
    if (!sent) return ["bad", "Nothing has changed: this needs a login."];
    const { answer, receipt } = sent;
    if (!answer.ok) return ["bad", `Refused: ${receipt.detail ?? `status ${answer.status}`}`];
    if (!receipt.unconfirmed?.length) return ["good", `${done} ${name}`];
    return [
      "partial",
      `${done} here, but not confirmed by ${receipt.unconfirmed.join(", ")}, which may still ${risk}.`,
    ];
  } catch {
    return ["bad", "The node did not answer, so the check may or may not have changed. Try again."];
  }
}
