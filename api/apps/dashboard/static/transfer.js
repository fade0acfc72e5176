// An item in the panel for files, and what the items for a file and for a folder share.

import { $ } from "./dom.js";
import { filePath } from "./file.js";
import { plural, visible } from "./format.js";
import { PAGE } from "./session.js";
import { pause } from "./tus.js";

/** The interval of polls for a file's availability. It backs off while nothing changes. */
const POLL_MS = { first: 250, last: 4000 };
/** How many items that have reached all nodes stay in the panel. */
const DONE_MAX = 3;

const copyOf = (template) => $(template).content.firstElementChild.cloneNode(true);

/** Say above the list what has not arrived. A phone has room only for the first items, which finish first. */
function showWhatIsLeft() {
  const unfinished = $("uploads").querySelectorAll('[data-action="Cancel"]').length;
  const failed = $("uploads").querySelectorAll('[data-kind="bad"]').length;
  const sentences = [];
  if (failed) sentences.push(`${plural(failed, "upload")} failed.`);
  if (unfinished) sentences.push(`${plural(unfinished, "upload")} to go. Keep this page open.`);
  $("uploads-left").textContent = sentences.join(" ");
  $("uploads-left").hidden = !sentences.length || $("uploads").children.length < 2;
}

export class TransferView {
  constructor(name) {
    this.name = visible(name);
    this.stop = new AbortController();
    this.element = copyOf("upload");
    this.element.querySelector("h3").textContent = this.name;
    this.element.querySelector("button").addEventListener("click", () => this.close());
    this.progress(0);
    this.say("", "Waiting …", "Cancel");
  }

  progress(share) {
    this.bars([{ name: "Upload", share, state: "", words: `${Math.floor(share * 100)} %` }]);
  }

  bars(bars) {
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

  say(kind, text, action = "Close") {
    const [result, button] = [this.element.querySelector(".result"), this.element.querySelector("button")];
    result.dataset.kind = kind;
    // Screen readers would repeat a text that is set again.
    if (result.textContent !== visible(text)) result.textContent = visible(text);
    button.textContent = action;
    button.ariaLabel = `${action} ${this.name}`;
    button.dataset.action = action;
    showWhatIsLeft();
    if (kind !== "good") return;
    const done = $("uploads").querySelectorAll('.upload:has([data-kind="good"]):not(:focus-within)');
    for (const old of [...done].slice(DONE_MAX)) if (old !== this.element) old.remove();
  }

  /**
   * Poll until all nodes hold a file. Resolves to "everywhere", "gone" or "closed".
   * @param {(spread: {nodes: Record<string, any>[], chunks: number, ok: number, of: number, isStuck:
   *   boolean}) => void} onSpread
   */
  async follow(id, onSpread) {
    let [ms, before] = [POLL_MS.first, -1];
    while (!this.stop.signal.aborted) {
      try {
        const answer = await fetch(`${filePath(id)}&spread`, { headers: PAGE });
        if ([404, 410].includes(answer.status)) return "gone";
        const { nodes, chunks, nodes_unlisted: unlisted = 0 } = await answer.json();
        const [ok, full, off] = ["complete", "no-room", "off"].map(
          (wanted) => nodes.filter(({ state }) => state === wanted).length,
        );
        const of = nodes.length - off + unlisted;
        onSpread({ nodes, chunks, ok, of, isStuck: full > 0 || nodes.some((node) => node.blocked_by) });
        if (ok === of) return "everywhere";
        const held = nodes.reduce((sum, node) => sum + node.chunks, 0);
        [ms, before] = [held === before ? Math.min(ms * 1.5, POLL_MS.last) : POLL_MS.first, held];
      } catch {
        // the header says if the node is gone
        ms = POLL_MS.last;
      }
      await pause(ms);
    }
    return "closed";
  }

  close() {
    this.stop.abort();
    this.element.remove();
    showWhatIsLeft();
    $("files-choose").focus();
  }
}
