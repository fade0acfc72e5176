// The panel for files. The user drops or chooses files, and sees a bar for the upload, then one for each node.

import { bytes, plural, visible } from "./format.js";
import { PAGE, may, offers } from "./session.js";
import { Refusal, pause, upload } from "./tus.js";

/** The interval of polls for the file's availability. It backs off while nothing changes. */
const POLL_MS = { first: 250, last: 4000 };
/** How many files that have reached all nodes stay in the panel. */
const DONE_MAX = 3;
const WORDS = { "no-room": "no room", "on-demand": "on demand", off: "keeps no files" };

const $ = (id) => document.getElementById(id);
const copyOf = (template) => $(template).content.firstElementChild.cloneNode(true);

/** Send the files that the user chooses, or drops anywhere on the page. */
export function acceptFiles() {
  let queue = Promise.resolve(); // one after the other, because a node accepts few uploads at once
  const add = (files) => {
    const views = [...files].map((file) => new UploadView(file));
    $("uploads").prepend(...views.map(({ element }) => element));
    views[0]?.element.scrollIntoView({ block: "nearest" });
    for (const view of views) queue = queue.then(() => view.send());
  };
  $("files-choose").addEventListener("click", () => $("files-input").click());
  $("files-input").addEventListener("change", ({ target }) => {
    add(target.files);
    target.value = "";
  });
  for (const type of ["dragover", "dragleave", "drop"]) {
    addEventListener(type, (event) => {
      if (!event.dataTransfer.types.includes("Files") || !offers("post")) return;
      event.preventDefault();
      document.body.classList.toggle("dropping", type === "dragover" || event.relatedTarget !== null);
      if (type === "drop") add(event.dataTransfer.files);
    });
  }
}

class UploadView {
  constructor(file) {
    this.file = file;
    this.stop = new AbortController();
    this.element = copyOf("upload");
    this.element.querySelector("h3").textContent = visible(file.name);
    this.element.querySelector("button").addEventListener("click", () => this.#close());
    this.#uploaded(0);
    this.#say("", "Waiting …", "Cancel");
  }

  /** Upload the file. The bars of the nodes keep moving after this has returned. */
  async send() {
    if (this.stop.signal.aborted) return;
    this.#say("", `Uploading ${bytes(this.file.size)} …`, "Cancel");
    try {
      await this.file.slice(0, 1).arrayBuffer().catch(() => {
        throw new Refusal("This cannot be read. If it is a folder, pack it into one file.");
      });
      this.#follow(await upload(this.file, this.stop.signal, (done) => this.#uploaded(done)));
    } catch (error) {
      this.#bars([]);
      this.#say("bad", error instanceof Refusal ? error.message : "The node did not answer. Send the file again.");
    }
  }

  #uploaded(done) {
    const share = done / (this.file.size || 1);
    this.#bars([{ name: "Upload", share, state: "", words: `${Math.floor(share * 100)} %` }]);
  }

  async #follow(path) {
    const id = decodeURIComponent(new URL(path, location.href).pathname.slice("/v1/files/".length));
    if (!may("read", id)) return this.#say("good", `Stored on this node as ${visible(id)}.`);
    let [ms, before] = [POLL_MS.first, -1];
    while (!this.stop.signal.aborted) {
      try {
        const answer = await fetch(`${path}?spread`, { headers: PAGE });
        if ([404, 410].includes(answer.status)) return this.#say("partial", "The file has expired, or was taken back.");
        const file = await answer.json();
        if (this.#showAvailability(file)) break;
        const chunks = file.nodes.reduce((sum, node) => sum + node.chunks, 0);
        [ms, before] = [chunks === before ? Math.min(ms * 1.5, POLL_MS.last) : POLL_MS.first, chunks];
      } catch { // the header says if the node is gone
        ms = POLL_MS.last;
      }
      await pause(ms);
    }
    const done = $("uploads").querySelectorAll('.upload:has([data-kind="good"]):not(:focus-within)');
    for (const old of [...done].slice(DONE_MAX)) old.remove();
  }

  /** Show how much each node holds. Return whether all have the file. */
  #showAvailability({ nodes, nodes_unlisted: unlisted = 0, chunks: all, size, id, name: fileName }) {
    nodes.sort((a, b) => a.name.localeCompare(b.name));
    this.#bars(nodes.map(({ name, chunks, state, rate, blocked_by: barrier }) => ({ name, state, share: chunks / all, words: barrier ? `blocked by ${barrier}` : rate ? `${bytes(rate)}/s` : (WORDS[state] ?? state) })));
    const [ok, full, off] = ["complete", "no-room", "off"].map((wanted) => nodes.filter(({ state }) => state === wanted).length);
    const of = nodes.length - off + unlisted;
    this.#say(ok === of ? "good" : full || nodes.some((node) => node.blocked_by) ? "partial" : "", `${bytes(size)} on ${ok}/${plural(of, "node")}${id === fileName ? "" : `, with the id ${id}`}`);
    return ok === of;
  }

  #bars(bars) {
    const list = this.element.querySelector(".bars");
    while (list.children.length > bars.length) list.lastChild.remove();
    bars.forEach(({ name, share, state, words }, at) => {
      const row = list.children[at] ?? list.appendChild(copyOf("bar"));
      const [label, bar, figure] = row.children;
      row.dataset.state = state;
      label.textContent = bar.ariaLabel = visible(name);
      bar.value = share;
      figure.textContent = visible(words);
    });
  }

  #say(kind, text, action = "Close") {
    const [result, button] = [this.element.querySelector(".result"), this.element.querySelector("button")];
    result.dataset.kind = kind;
    if (result.textContent !== visible(text)) result.textContent = visible(text); // or screen readers repeat it
    button.textContent = action;
    button.ariaLabel = `${action} ${visible(this.file.name)}`;
  }

  #close() {
    this.stop.abort();
    this.element.remove();
    $("files-choose").focus();
  }
}
