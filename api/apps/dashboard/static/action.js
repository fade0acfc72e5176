// The dialog that pauses, resumes or ends a check, or cancels a scheduled message.

import { element } from "./dom.js";
import { caveats, plural, visible } from "./format.js";
import { put, refocus } from "./list.js";
import { send } from "./session.js";

const LENGTHS = {
  "1h": "1 hour",
  "4h": "4 hours",
  "12h": "12 hours",
  "1d": "1 day",
  "3d": "3 days",
  "7d": "1 week",
  "30d": "30 days",
};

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
  // By its id, because a request for its name would also retract the values.
  Cancel: {
    method: "DELETE",
    route: "records",
    query: "?wait=all&timeout=5s",
    done: "Cancelled",
    risk: "post it",
    about: "No node posts it. The values of its name stay.",
  },
};

/**
 * A refusal or a missing confirmation stays in the dialog until the user closes it, because the row may be
 * gone by then.
 */
export class ActionDialog {
  /** @param {"check" | "message"} noun */
  constructor(noun, panel, refresh) {
    this.noun = noun;
    this.refresh = refresh;
    /** @type {{verb: string, name: string, perform?: () => Promise<any[]>, busy: boolean}} */
    this.job = { verb: "", name: "", busy: false };
    this.title = element("h2", { id: `${noun}-action-title` });
    this.name = element("p", { id: `${noun}-action-name`, className: "name" });
    this.about = element("p", { id: `${noun}-action-about`, className: "muted" });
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
    this.dialog = element("dialog", { id: `${noun}-action`, className: "action" }, form);
    this.dialog.setAttribute("aria-labelledby", this.title.id);
    this.dialog.setAttribute("aria-describedby", `${this.name.id} ${this.about.id}`);
    this.dialog.addEventListener(
      "close",
      () => panel.contains(document.activeElement) || this.dialog.open || refocus(panel),
    );
    document.body.append(this.dialog, this.says);
  }

  /** `perform` sends the request, and resolves to the kind of the outcome and its words. */
  open(verb, name, perform = () => request(verb, name, this.length.value)) {
    if (this.job.busy && this.job.verb === verb && this.job.name === name && !ACTIONS[verb].about) return;
    this.job = { verb, name, perform, busy: false };
    if (ACTIONS[verb].about) this.#show(this.job);
    else this.#run(this.job);
  }

  /** With a `kind`, the dialog shows an outcome, and can only be closed. */
  #show({ verb, name }, kind = "", outcome = "") {
    const prefix =
      verb === "Pause" && name.endsWith("/")
        ? " This name is a prefix, so the pause covers all names under it."
        : "";
    put(this.title, kind ? `${verb} a ${this.noun}` : `${verb} this ${this.noun}?`);
    put(this.name, visible(name));
    put(this.about, ACTIONS[verb].about + prefix);
    put(this.confirm, verb === "Cancel" ? "Cancel the message" : verb);
    put(this.cancel, kind ? "Close" : verb === "Cancel" ? "Keep it" : "Cancel");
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
    const [kind, outcome] = await job.perform();
    job.busy = false;
    this.refresh();
    if (kind !== "good") return this.#show(job, kind, outcome);
    put(this.says, visible(`${outcome} ${job.name}`));
    if (job === this.job) this.dialog.close();
  }
}

/** Return the kind of the outcome, its words, and the receipt if it was done. */
export async function request(verb, target, length = "") {
  const { method, route, query = "", done, risk } = ACTIONS[verb];
  // A browser resolves these two in a path, even if they are percent-encoded.
  if (target === "." || target === "..")
    return ["bad", "A browser cannot send this name. Use the dayfly command."];
  const path = `/v1/${route}/${encodeURIComponent(target)}${verb === "Pause" ? `?for=${length}` : query}`;
  try {
    const sent = await send(path, { method }, () => {});
    if (!sent) return ["bad", "Nothing has changed: this needs a login."];
    const { answer, receipt } = sent;
    if (!answer.ok) return ["bad", `Refused: ${receipt.detail ?? `status ${answer.status}`}`];
    const doubts = doubtsOf(receipt, answer.status === 202, risk);
    return doubts ? ["partial", `${done} ${doubts}`, receipt] : ["good", done, receipt];
  } catch {
    return ["bad", "The node did not answer, so this may or may not be done. Try again."];
  }
}

/** Say which nodes may not know of the change, as the rest of a sentence. Return an empty text if all do. */
function doubtsOf({ reach, unconfirmed = [], away = [] }, fallsShort, risk) {
  if (reach && (fallsShort || reach.lost)) {
    const rest = caveats(reach, `may still ${risk}`, `The others may still ${risk}.`);
    return `on ${reach.ok}/${plural(reach.of, "node")}.${rest}`;
  }
  if (!unconfirmed.length) return "";
  const silent = unconfirmed.filter((name) => !away.includes(name));
  const here = silent.length
    ? `here, but not confirmed by ${silent.join(", ")}, which may still ${risk}.`
    : "here.";
  return [here, ...away.map((name) => `${name} learns of it when it is back.`)].join(" ");
}
