// Copies text to the clipboard, also on a page that came over plain HTTP.

import { filePath } from "./file.js";
import { PAGE } from "./session.js";

const RESULT_MS = { good: 1500, bad: 5000 };
const FETCH_MS = 10_000;

// Screen readers do not announce the new label of a button.
const status = Object.assign(document.createElement("p"), { className: "hidden copy-status" });
status.setAttribute("aria-live", "polite");
document.body.append(status);

/**
 * Make a button copy a text, and say whether it did. The button's first child is its label.
 * @param {() => string | Promise<string>} text
 * @param {() => void} onFailed may select the text, so that the user can copy it
 */
export function copies(button, text, onFailed = () => {}) {
  const [label, idle] = [button.firstChild, button.firstChild.textContent];
  let timer;
  const say = (kind, words) => {
    clearTimeout(timer);
    button.dataset.copied = kind;
    label.textContent = words || idle;
    status.textContent = words;
    if (kind) timer = setTimeout(say, RESULT_MS[kind], "", "");
  };
  button.addEventListener("click", async () => {
    say("", "");
    try {
      const given = text(); // Safari allows copying only before the first `await`
      await write(typeof given === "string" ? given : await given, button);
      say("good", "Copied");
    } catch {
      say("bad", "Not copied");
      onFailed();
    }
  });
}

/**
 * What *Copy* takes from a row: the text as it was sent, or the message of a file, or else the file's
 * address.
 */
export function textToCopy(record, file) {
  if (file) return file.message || location.origin + filePath(record.id);
  return record.whole ? record.raw : fetchText(record);
}

async function fetchText({ id, digest }) {
  const answer = await fetch(`/v1/records/${encodeURIComponent(id)}`, {
    headers: PAGE,
    signal: AbortSignal.timeout(FETCH_MS),
  });
  const record = await answer.json();
  if (!answer.ok || record.digest !== digest) throw new Error("the record is gone");
  return record.raw;
}

/** `navigator.clipboard` exists only in a secure context, and may be forbidden there. */
async function write(text, button) {
  try {
    await navigator.clipboard.writeText(text);
  } catch (error) {
    if (!writeByCommand(text, button)) throw error;
  }
}

function writeByCommand(text, button) {
  const focused = document.activeElement;
  // Safari copies only if something is selected. The field stands beside the button, because a dialog makes
  // the rest inert.
  const field = Object.assign(document.createElement("textarea"), {
    className: "copy-field",
    readOnly: true,
    value: " ",
  });
  let isWritten = false;
  const fill = (event) => {
    event.clipboardData.setData("text/plain", text); // the field's own value would lose carriage returns
    event.preventDefault();
    isWritten = true;
  };
  document.addEventListener("copy", fill);
  button.after(field);
  try {
    field.focus({ preventScroll: true });
    field.select();
    field.setSelectionRange(0, 1);
    return document.execCommand("copy") && isWritten;
  } finally {
    document.removeEventListener("copy", fill);
    field.remove();
    if (focused instanceof HTMLElement) focused.focus({ preventScroll: true });
  }
}
