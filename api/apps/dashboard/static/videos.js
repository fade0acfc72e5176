// The panel of videos: how far each job is, a link to play it, and a button to retry or cancel it.
// The jobs also bring the posters for the rows of the records.

import { ask } from "./ask.js";
import { $, element } from "./dom.js";
import { count, duration, visible } from "./format.js";
import { jobWords, sentence } from "./job.js";
import { offers, send, session } from "./session.js";

const SHOWN_MAX = 20;
const ACTIONS = { waiting: "Cancel", encoding: "Cancel", dead: "Retry", cancelled: "Retry" };
const NO_RIGHT = " To have it encoded, log in with a token that was made with --encode.";

/** Without a session, the button asks for a login when it is used. */
const mayEncode = () => !session.kind || session.encode;

/** Give the rows on the screen their posters. With `more`, there are older jobs than those in `jobs`. */
function showPosters(jobs, more) {
  const show = async (link) => {
    const { top, bottom } = link.getBoundingClientRect();
    if (link.querySelector("img") || bottom <= 0 || top >= innerHeight) return;
    const id = link.dataset.video;
    let job = jobs.find((each) => each.id === id);
    if (!job && more) job = await ask(`/v1/videos/${encodeURIComponent(id)}?exact=1`);
    if (!job?.poster || link.querySelector("img")) return;
    const poster = element("img", { alt: "", draggable: false, src: job.poster });
    poster.addEventListener("error", () => poster.remove()); // the next refresh tries again
    link.prepend(poster);
  };
  return Promise.all([...document.querySelectorAll(".poster")].map(show));
}

export class Videos {
  constructor(status) {
    this.status = status;
    this.rows = new Map();
  }

  /** Load the jobs. While the cluster has no videos, this sends no request. */
  async refresh() {
    const { media } = this.status.node; // a limited token is not told the number
    const total = media ? Object.values(media.states).reduce((sum, n) => sum + n, 0) : null;
    try {
      const { jobs, more } = total !== 0 ? await ask(`/v1/jobs?partial=1&limit=${SHOWN_MAX}`) : { jobs: [] };
      this.#show(jobs);
      $("videos-count").textContent = more
        ? `The newest ${SHOWN_MAX}${total ? ` of ${count(total)}` : ""}`
        : "";
      await showPosters(jobs, more);
    } catch {
      /* if the node is gone, the WebSocket notices */
    }
  }

  #show(jobs) {
    const before = this.rows;
    this.rows = new Map(jobs.map((job) => [job.key, this.#fill(before.get(job.key), job)]));
    for (const [key, row] of before) if (!this.rows.has(key)) row.remove();
    // A row that is moved loses the focus, so only new rows are inserted.
    const list = $("videos-list");
    [...this.rows.values()].forEach(
      (row, place) => row.isConnected || list.insertBefore(row, list.children[place] ?? null),
    );
    $("videos").hidden = !jobs.length;
  }

  #fill(row = $("video-row").content.firstElementChild.cloneNode(true), job) {
    const [link, left, button, bar, words] = ["a", ".muted", "button", "progress", "p"].map((name) =>
      row.querySelector(name),
    );
    const [name, action] = [visible(job.name), ACTIONS[job.state]];
    row.dataset.state = job.state;
    Object.assign(link, { href: job.play, target: "_blank", textContent: name });
    Object.assign(bar, {
      hidden: job.progress === undefined,
      value: job.progress ?? 0,
      ariaLabel: `Encoding of ${name}`,
    });
    Object.assign(button, {
      hidden: !action || !(action === "Retry" ? offers("post") && mayEncode() : offers("retract")),
      textContent: action,
      ariaLabel: `${action} ${name}`,
      onclick: () => this.#act(action, job.key),
    });
    left.textContent = `expires in ${duration(job.expires_at - this.status.now())}`;
    words.textContent =
      jobWords(job) + (action === "Retry" && offers("post") && !mayEncode() ? NO_RIGHT : "");
    return row;
  }

  async #act(action, key) {
    const say = (text) => ($("videos-result").textContent = sentence(text));
    try {
      const sent = await (action === "Retry"
        ? send(`/v1/jobs/${key}/retry`, { method: "POST" }, say)
        : send(`/v1/jobs/${key}`, { method: "DELETE" }, say));
      if (sent) say(sent.answer.ok ? "" : sent.receipt.detail);
    } catch {
      say("the node did not answer. Try again");
    }
    this.refresh();
  }
}
