// Sends a folder: each file under its path, with one bar for the whole and a list of what did not travel.

import { bytes, count, plural, visible } from "./format.js";
import { placed } from "./naming.js";
import { may } from "./session.js";
import { TransferView } from "./transfer.js";
import { NO_LOGIN, Refusal, upload } from "./tus.js";

/** In the bar, a file weighs this much more than its bytes: small files take time, too. */
const FILE_COST_BYTES = 256 * 1024;
/** A reason names its value, so there can be as many reasons as files. */
const REASONS_MAX = 200;
/** Mirrors `path_parts` in dayfly/cli/folders/saving.py. */
const UNSAVABLE = /^[A-Za-z]:|[\p{Cc}\p{Bidi_Control}\u2028\u2029]/u;
const LINKS =
  "Browsers may leave out or follow symbolic links without saying so. “dayfly send” reports them.";

const make = (name, properties) => Object.assign(document.createElement(name), properties);
const weight = (entries) => entries.reduce((sum, { file }) => sum + file.size + FILE_COST_BYTES, 0);

export class FolderView extends TransferView {
  constructor(folder, topic) {
    super(`${folder.name}/`);
    this.folder = folder;
    this.topic = topic;
    this.isSending = false;
  }

  /** Upload the files. The result keeps following the other nodes after this has returned. */
  async send() {
    if (this.stop.signal.aborted) return;
    this.say("", "Reading the folder …", "Cancel");
    const entries = await this.folder.list(this.stop.signal);
    const files = entries.filter(({ file }) => file);
    this.isSending = true;
    await this.#upload(files);
    this.isSending = false;
    const [sent, left] = [files.filter(({ id }) => id), entries.filter(({ why }) => why)];
    this.#list(left);
    if (!sent.length) {
      this.bars([]);
      this.say(
        "bad",
        files.length
          ? `None of ${plural(files.length, "file")} was sent.`
          : "The folder has no files that can be sent.",
      );
    } else {
      this.#report(sent, files.length, left.length);
    }
  }

  /** Cancelling keeps the item, because the user needs to know which files have already gone. */
  close() {
    if (this.isSending) this.stop.abort();
    else super.close();
  }

  /** Give each entry its `id`, or `why` it has none. */
  async #upload(files) {
    const [{ signal }, all] = [this.stop, weight(files)];
    let [done, ended] = [0, ""];
    const onProgress = (sent) => {
      this.say("", `Uploading ${plural(files.length, "file")} …`, "Cancel");
      this.progress((done + sent) / all);
    };
    const onWait = (words) => this.say("partial", words, "Cancel");
    for (const entry of files) {
      if (signal.aborted) ended = "Cancelled.";
      entry.why =
        ended ||
        (UNSAVABLE.test(entry.path)
          ? "A path with a control character or a drive cannot be saved elsewhere."
          : "");
      if (entry.why) continue;
      try {
        onProgress(0);
        entry.id = await upload(entry.file, () => this.#nameOf(entry.path), { signal, onProgress, onWait });
        this.progress((done += weight([entry])) / all);
      } catch (error) {
        if (error instanceof Refusal) entry.why = error.message;
        else entry.why = `${signal.aborted ? "Cancelled" : error}, so this may or may not be stored.`;
        if (error instanceof Error && error.cause === NO_LOGIN) ended = error.message;
      }
    }
  }

  #nameOf(path) {
    return placed(this.topic, `${this.folder.name}/`) + path.slice(this.folder.name.length + 1);
  }

  async #report(sent, files, left) {
    const place = this.#nameOf("");
    const amount =
      sent.length < files ? `${count(sent.length)} of ${plural(files, "file")}` : plural(files, "file");
    const what = `${amount} (${bytes(sent.reduce((sum, { file }) => sum + file.size, 0))})${place === `${this.folder.name}/` ? "" : ` under ${place}`}`;
    const say = (kind, where) =>
      this.say(left ? "partial" : kind, `${what} ${where}.${left ? ` ${count(left)} not sent:` : ""}`);
    if (this.stop.signal.aborted || !may("read", place)) return say("good", "stored on this node");
    say("", "stored on this node, and on the way to the others");
    let least = Infinity;
    for (const { id, path } of sent) {
      const end = await this.follow(id, ({ ok, of, isStuck }) => {
        if (ok === of) least = Math.min(least, of);
        else if (isStuck)
          say(
            "partial",
            `stored on this node. ${path} is on only ${ok}/${plural(of, "node")}: a node has no room, or is blocked`,
          );
      });
      if (end === "gone") say("partial", `sent, but ${path} has expired, or was retracted`);
      if (end !== "everywhere") return;
    }
    say("good", `on ${least}/${plural(least, "node")}`);
  }

  #list(left) {
    const reasons = new Map();
    for (const { path, why } of left) {
      const reason = reasons.has(why) || reasons.size < REASONS_MAX ? why : "Refused for other reasons.";
      if (!reasons.has(reason)) reasons.set(reason, []);
      reasons.get(reason).push(visible(path).replaceAll("\n", "\u240a"));
    }
    const list = make("dl");
    for (const [why, paths] of reasons)
      list.append(make("dt", { textContent: visible(why) }), make("dd", { textContent: paths.join("\n") }));
    const box = make("div", {
      className: "left-out",
      tabIndex: 0,
      role: "group",
      ariaLabel: `Not sent from ${this.name}`,
      hidden: !left.length,
    });
    box.append(list);
    this.element.append(box, make("p", { className: "muted note", textContent: LINKS }));
  }
}
