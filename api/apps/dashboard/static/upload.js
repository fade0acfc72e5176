// The panel for files. The user drops, chooses or pastes them, and sees a bar for the upload, then one for
// each node.

import { $ } from "./dom.js";
import { FolderView } from "./folder.js";
import { bytes, plural } from "./format.js";
import { isPicture, namesFor, openTopic, placed } from "./naming.js";
import { chosenFolder, dropped, pastedPictures } from "./picked.js";
import { may, offers } from "./session.js";
import { TransferView } from "./transfer.js";
import { Refusal, upload } from "./tus.js";

const WORDS = { "no-room": "no room", "on-demand": "on demand", off: "keeps no files" };

/**
 * Send the files and folders that the user chooses or drops anywhere on the page, and pasted pictures, into
 * the open topic.
 */
export function acceptFiles() {
  let queue = Promise.resolve(); // one after the other, because a node accepts few uploads at once
  let unsent = 0;
  const add = (picked) => {
    const views = [...picked].map((one) =>
      one instanceof File ? new FileView(one, openTopic()) : new FolderView(one, openTopic()),
    );
    $("uploads").prepend(...views.map(({ element }) => element));
    views[0]?.element.scrollIntoView({ block: "nearest" });
    unsent += views.length;
    for (const view of views)
      queue = queue.then(async () => {
        await view.send();
        unsent -= 1;
      });
  };
  // The queue ends with the page, so the browser should ask first.
  addEventListener("beforeunload", (event) => {
    if (unsent) event.preventDefault();
  });
  for (const name of ["files", "folder"]) {
    $(`${name}-choose`).addEventListener("click", () => $(`${name}-input`).click());
    $(`${name}-input`).addEventListener("change", ({ target }) => {
      add(name === "folder" ? [chosenFolder(target.files)] : target.files);
      target.value = "";
    });
  }
  // A drop on an element that has just been redrawn reaches no listener. So while files are dragged, an
  // overlay that belongs to the body takes the pointer. Browsers send no pointer events during a drag, so one
  // of those ends it.
  const showOverlay = (isOn) => document.body.classList.toggle("dropping", isOn);
  addEventListener("pointermove", () => showOverlay(false));
  addEventListener("dragleave", ({ target }) => target === document.body && showOverlay(false));
  for (const type of ["dragenter", "dragover", "drop"]) {
    addEventListener(type, (event) => {
      const { dataTransfer } = /** @type {DragEvent} */ (event);
      if (!dataTransfer?.types.includes("Files") || !offers("post")) return;
      event.preventDefault();
      showOverlay(type !== "drop");
      if (type === "drop") add(dropped(dataTransfer));
    });
  }
  addEventListener("paste", (event) => {
    const pictures =
      offers("post") && !document.querySelector("dialog[open]") ? pastedPictures(event, Date.now()) : [];
    if (!pictures.length) return;
    event.preventDefault();
    add(pictures);
  });
}

class FileView extends TransferView {
  constructor(file, topic) {
    super(file.name);
    this.file = file;
    this.topic = topic;
  }

  /** Upload the file. The bars of the nodes keep moving after this has returned. */
  async send() {
    if (this.stop.signal.aborted) return;
    this.#showProgress(0);
    try {
      this.#report(...(await this.#upload()));
    } catch (error) {
      this.bars([]);
      this.say("bad", error instanceof Refusal ? error.message : `${error}. Send the file again.`);
    }
  }

  #showProgress(sent) {
    this.say("", `Uploading ${bytes(this.file.size)} …`, "Cancel");
    this.progress(sent / (this.file.size || 1));
  }

  /** Resolves to the id and the name that the file got. */
  async #upload() {
    const { file, topic } = this;
    const uploadAs = (name) =>
      upload(file, name, {
        signal: this.stop.signal,
        onProgress: (sent) => this.#showProgress(sent),
        onWait: (words) => this.say("partial", words, "Cancel"),
        replaces: !isPicture(file),
      });
    for await (const name of namesFor(file, this.stop.signal)) {
      try {
        return [await uploadAs(() => placed(topic, name)), placed(topic, name)];
      } catch (error) {
        const code = error instanceof Error ? String(error.cause) : "";
        if (!["id-conflict", "retracted", "bad-id"].includes(code)) throw error;
      }
    }
    return [await uploadAs(() => ""), ""]; // the node makes an id
  }

  async #report(id, name) {
    if (!may("read", id)) return this.say("good", `Stored on this node as ${name || id}.`);
    const known =
      name && id !== name
        ? `, as the newest version of ${name}`
        : id === this.file.name
          ? ""
          : `, with the id ${id}`;
    const end = await this.follow(id, ({ nodes, chunks: all, ok, of, isStuck }) => {
      nodes.sort((a, b) => a.name.localeCompare(b.name));
      this.bars(
        nodes.map(({ name, chunks, state, rate, blocked_by: barrier }) => ({
          name,
          state,
          share: chunks / all,
          words: barrier ? `blocked by ${barrier}` : rate ? `${bytes(rate)}/s` : (WORDS[state] ?? state),
        })),
      );
      this.say(
        ok === of ? "good" : isStuck ? "partial" : "",
        `${bytes(this.file.size)} on ${ok}/${plural(of, "node")}${known}`,
      );
    });
    if (end === "gone") this.say("partial", "The file has expired, or was retracted.");
  }
}
