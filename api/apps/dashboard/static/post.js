// The form for posting, the same post as command lines, and the result.

import { copies } from "./copy.js";
import { $ } from "./dom.js";
import { caveats, count, plural, shellWord, visible } from "./format.js";
import { send, session } from "./session.js";

const TIMEOUT = "5s";

export const curlLogin = () => (session.kind === "token" ? " -u :TOKEN" : " -u USER:PASSWORD");

export class PostForm {
  /**
   * @param {() => boolean} needsCredentials whether posting needs credentials
   * @param {() => void} onPosting called before each post
   * @param {(receipt: any) => void} onPosted called with the receipt of each accepted record
   */
  constructor(needsCredentials, onPosting, onPosted) {
    this.needsCredentials = needsCredentials;
    this.onPosting = onPosting;
    this.onPosted = onPosted;
    this.busy = false;
    this.lost = []; // the nodes that the result calls lost
    $("post").addEventListener("submit", (event) => {
      event.preventDefault();
      this.#post();
    });
    $("post").addEventListener("input", () => this.commands());
    $("post-raw").addEventListener("keydown", (event) => {
      if (event.key === "Enter" && (event.ctrlKey || event.metaKey)) $("post").requestSubmit();
    });
    for (const button of document.querySelectorAll("[data-copy]")) {
      const command = $(button.getAttribute("data-copy") ?? "");
      copies(
        button,
        () => command.textContent,
        () => getSelection()?.selectAllChildren(command),
      );
    }
    this.commands();
  }

  /** Update the command lines to match the form. */
  commands() {
    const { raw, id, wait } = formValues();
    const query = wait ? "?wait=all" : "";
    const body = shellWord(raw || "hello");
    const cliLogin = session.kind === "token" ? "--token TOKEN" : "--user USER:PASSWORD";
    const login = this.needsCredentials() ? curlLogin() : "";
    const target = id
      ? `-X PUT --data-raw ${body} ${shellWord(`${location.origin}/v1/records/${encodeURIComponent(id)}${query}`)}`
      : `--data-raw ${body} ${shellWord(`${location.origin}/v1/records${query}`)}`;
    $("post-curl").textContent = visible(`curl${login} ${target}`);
    const options = [wait && "--wait all", id && `--id ${shellWord(id)}`, login && cliLogin].filter(Boolean);
    const words = [
      "dayfly post",
      ...options,
      `--node ${shellWord(location.origin)}`,
      body.startsWith("-") ? "--" : "",
      body,
    ];
    $("post-cli").textContent = visible(words.filter(Boolean).join(" "));
  }

  /** Take back a result that calls nodes lost, once they have caught up. */
  review(nodes) {
    const isBack = (name) => nodes.some((node) => node.name === visible(name) && node.in_sync);
    if (this.lost.length && this.lost.every(isBack)) this.#show("", "");
  }

  async #post() {
    if (this.busy) return;
    this.busy = true;
    this.onPosting();
    $("post-send").setAttribute("aria-disabled", "true");
    this.#show("", "Posting …");
    try {
      await this.#send(formValues());
    } catch {
      this.#show(
        "bad",
        "The node did not answer, so the record may or may not be stored. If you chose an id, you can safely post it again.",
      );
    } finally {
      this.busy = false;
      $("post-send").removeAttribute("aria-disabled");
    }
  }

  async #send({ raw, id, wait }) {
    const path = `/v1/records${wait ? `?wait=all&timeout=${TIMEOUT}` : ""}`;
    const body = JSON.stringify(id ? { raw, id } : { raw });
    const headers = { "content-type": "application/json" };
    const sent = await send(path, { method: "POST", body, headers }, (why) => this.#show("bad", why));
    if (!sent) return;
    const { answer, receipt } = sent;
    if (!answer.ok) {
      this.#show("bad", receipt.detail ?? receipt.title ?? `The node answered ${answer.status}.`);
      return;
    }
    this.#show(answer.status === 202 || receipt.reach?.lost ? "partial" : "good", outcome(receipt));
    this.lost = receipt.reach?.lost ?? [];
    this.onPosted(receipt);
    if (receipt.result === "stored") {
      $("post-raw").value = "";
      $("post-id").value = "";
      this.commands();
    }
  }

  #show(kind, text) {
    this.lost = [];
    $("post-result").dataset.kind = kind;
    $("post-result").textContent = visible(text);
  }
}

function formValues() {
  return { raw: $("post-raw").value, id: $("post-id").value, wait: $("post-wait").checked };
}

function outcome({ result, reach }) {
  const before = result === "exists" ? "The record was already there. " : "";
  if (!reach) return `${before}Stored on this node. The other nodes will have it in a moment.`;
  if (reach.ok < reach.of) {
    return `${before}${reach.ok}/${plural(reach.of, "node")} after ${count(reach.ms)} ms.${caveats(reach, "may lack the record")}`;
  }
  return `${before}${reach.ok}/${plural(reach.of, "node")} in ${count(reach.ms)} ms${reach.lost ? `.${caveats(reach, "may lack the record")}` : ""}`;
}
