// The form for posting, the same post as command lines, and the result.

import { onNavigate } from "./address.js";
import { copies } from "./copy.js";
import { $ } from "./dom.js";
import { areBack, caveats, count, planWords, plural, shellWord, visible } from "./format.js";
import { put } from "./list.js";
import { listed } from "./names.js";
import { newId, targetOf, topicOf } from "./naming.js";
import { may, offers, onSession, prefixWords, send, session } from "./session.js";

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
    $("post").addEventListener("input", () => this.preview());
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
    onNavigate(() => this.preview());
    onSession(() => this.preview());
  }

  /** Say where the text will go, and update the command lines to match the form. */
  preview() {
    const { raw, id, prefix, wait } = formValues();
    put($("post-target"), visible(targetWords(id, prefix)));
    $("post-target").className = offers("post", id || prefix) ? "muted" : "warning";
    const query = wait ? "?wait=all" : "";
    const body = shellWord(raw || "hello");
    const cliLogin = session.kind === "token" ? "--token TOKEN" : "--user USER:PASSWORD";
    const login = this.needsCredentials() ? curlLogin() : "";
    const url = `${location.origin}/v1/records`;
    let target = `--data-raw ${body} ${shellWord(url + query)}`;
    if (id) {
      const path = `${pathOfName(id)}${wait ? "&wait=all" : ""}`;
      target = `-X PUT --data-raw ${body} ${shellWord(location.origin + path)}`;
    } else if (prefix) {
      // The route takes no prefix, so the shell makes the rest of the id.
      const start = shellWord(`${url}/${encodeURIComponent(prefix)}`);
      target = `-X PUT --data-raw ${body} ${start}"$(date +%s)-$RANDOM${query}"`;
    }
    $("post-curl").textContent = visible(`curl${login} ${target}`);
    const options = [
      wait && "--wait all",
      prefix && `--prefix ${shellWord(prefix)}`,
      login && cliLogin,
    ].filter(Boolean);
    // `dayfly post --id` would refuse a used id.
    const operands = id ? [shellWord(id), body] : [body];
    const words = [
      id ? "dayfly set" : "dayfly post",
      ...options,
      `--node ${shellWord(location.origin)}`,
      [id, raw].some((operand) => operand.startsWith("-")) ? "--" : "",
      ...operands,
    ];
    $("post-cli").textContent = visible(words.filter(Boolean).join(" "));
  }

  /** Take back a result that calls nodes lost, once they have caught up. */
  review(nodes) {
    if (areBack(this.lost, nodes)) this.#show("", "");
  }

  async #post() {
    if (this.busy) return;
    const values = formValues();
    // A success empties the form, so the second click of a double click finds nothing to post.
    const hasSucceeded = ["good", "partial"].includes($("post-result").dataset.kind);
    if (hasSucceeded && !values.raw && !$("post-id").value) return;
    if (!offers("post", values.id || values.prefix)) return this.#show("bad", "Nothing was posted.");
    if (!values.raw) return this.#show("bad", "Type a text to post.");
    this.busy = true;
    this.onPosting();
    $("post-send").setAttribute("aria-disabled", "true");
    this.#show("", "Posting …");
    try {
      await this.#send(values);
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

  async #send({ raw, id, prefix, wait }) {
    const typedId = $("post-id").value;
    const query = wait ? `wait=all&timeout=${TIMEOUT}` : "";
    const refused = (why) => this.#show("bad", why);
    // Without an id, the node would choose the first topic of a limited token.
    const body = JSON.stringify({ raw, id: id || prefix + newId() });
    const headers = { "content-type": "application/json" };
    // A browser resolves the two names with dots in a path.
    const sent = ["", ".", ".."].includes(id)
      ? await send(`/v1/records?${query}`, { method: "POST", body, headers }, refused)
      : await putText(id, raw, query, refused);
    if (!sent) return;
    const { answer, receipt } = sent;
    if (!answer.ok) {
      this.#show("bad", receipt.detail ?? receipt.title ?? `The node answered ${answer.status}.`);
      return;
    }
    const news = id && receipt.id !== id ? `New value of ${id}. ` : "";
    const words = news + ("cancels" in sent ? "The scheduled message is cancelled. " : "") + outcome(receipt);
    this.#show(answer.status === 202 || receipt.reach?.lost ? "partial" : "good", words);
    this.lost = receipt.reach?.lost ?? [];
    this.onPosted(receipt);
    // The user may have begun the next post during the wait.
    if (receipt.result === "stored" && $("post-raw").value === raw && $("post-id").value === typedId) {
      $("post-raw").value = "";
      $("post-id").value = "";
      this.preview();
    }
  }

  #show(kind, text) {
    this.lost = [];
    $("post-result").dataset.kind = kind;
    $("post-result").textContent = visible(text);
  }
}

function formValues() {
  return { raw: $("post-raw").value, ...targetOf($("post-id").value.trim()), wait: $("post-wait").checked };
}

/** The node makes an unused name the id of the record, and otherwise stores a new value of it. */
const pathOfName = (name) => `/v1/series/${encodeURIComponent(name)}?version=1`;

/** Like `send`, but first ask the user if the text would cancel a scheduled message. `cancels` says that it did. */
async function putText(name, raw, query, onRefused) {
  const putWith = (guard) =>
    send(`${pathOfName(name)}&${guard}${query}`, { method: "PUT", body: raw }, onRefused);
  // While the question is open, the message may be posted, or replaced by another.
  for (let agreed = ""; ;) {
    const sent = await putWith("keep_plan=1&");
    if (sent?.receipt.code !== "is-waiting") return sent;
    const entry = may("read", name) ? await listed(name, { brief: true }).catch(() => null) : null;
    const which = entry?.plan
      ? planWords(entry.plan, Date.now())
      : "the message that is scheduled under this name";
    if (which === agreed) return putWith("").then((last) => last && { ...last, cancels: true });
    if (!(await agrees(`A new value of ${name} cancels ${which}.`)))
      return void onRefused("Nothing was posted.");
    agreed = which;
  }
}

function agrees(question) {
  const dialog = $("replace");
  $("replace-which").textContent = visible(question);
  dialog.returnValue = "";
  dialog.showModal();
  return new Promise((resolve) =>
    dialog.addEventListener("close", () => resolve(Boolean(dialog.returnValue)), { once: true }),
  );
}

function targetWords(id, prefix) {
  const topic = topicOf(id || prefix);
  if (!offers("post", id || prefix)) {
    const refusal = topic ? `You may not post to ${id || prefix}. ` : "";
    return `${refusal}Open one of your topics, or type it as the id: ${prefixWords(session.post)}`;
  }
  if (!topic) return "Goes into no topic.";
  return `Goes into the topic “${topic.slice(0, -1) || topic}”${id ? `, as ${id}` : ""}.`;
}

function outcome({ result, reach, warning }) {
  const before = result === "exists" ? "The record was already there. " : "";
  // The warning says that the other nodes refuse the record for now.
  if (warning) return `${before}Stored on this node, but ${warning}.`;
  if (!reach) return `${before}Stored on this node. The other nodes will have it in a moment.`;
  if (reach.ok < reach.of) {
    return `${before}${reach.ok}/${plural(reach.of, "node")} after ${count(reach.ms)} ms.${caveats(reach, "may lack the record")}`;
  }
  return `${before}${reach.ok}/${plural(reach.of, "node")} in ${count(reach.ms)} ms${reach.lost ? `.${caveats(reach, "may lack the record")}` : ""}`;
}
