// Tells the user about new records while another tab or program is in front: with a number in the title of
// this tab, and, if the user has chosen that, with notifications and a sound. If the page loses the right to read,
// a last alert says so.

import { $ } from "./dom.js";
import { emojiOf } from "./emoji.js";
import { manifestIn } from "./file.js";
import { PRIORITIES, count, plural, priorityName, visible } from "./format.js";
import { put } from "./list.js";
import { nameOf } from "./series.js";
import { onReadLost, onSession, prefixWords, session } from "./session.js";

/** The lowest priority that alerts the user. */
const CHOICES = {
  off: "Off",
  max: "Only priority max",
  high: "Priority high or max",
  default: "Priority default or higher",
  min: "All records",
};
const KEY = "dayfly.alerts";
/** Many records at once cause one notification and one sound. */
const GATHER_MS = 500;
const TEXT_CHARS = 200;
/** The pitch of each tone, in Hz. The sound is longer and higher for urgent records. */
const TONES = { min: [440], low: [440], default: [660], high: [660, 880], max: [880, 660, 880, 660] };
const TONE_S = 0.15;
/** The time that the last notification and its sound get before the page reloads. */
const LAST_ALERT_MS = 1000;
/** The times mirror api/access/sessions.py. */
const SHORT_LOGIN =
  "Alerts that need your login end with it: after 12 hours, or when this device sleeps for 30 minutes. " +
  "To keep them for 30 days, log out, and log in with “Remember this device”.";

const rank = (priority) => PRIORITIES.indexOf(priority);

export class Alerts {
  constructor() {
    this.name = "Dayfly";
    this.unread = 0;
    this.gathered = [];
    this.notify = $("alerts-notify");
    this.sound = $("alerts-sound");
    const saved = load();
    for (const [select, value] of [
      [this.notify, permitted() ? saved.notify : "off"],
      [this.sound, saved.sound],
    ]) {
      select.append(...Object.entries(CHOICES).map(([choice, words]) => new Option(words, choice)));
      select.value = Object.hasOwn(CHOICES, value) ? value : "off";
    }
    this.notify.addEventListener("change", () => this.#permit());
    this.sound.addEventListener("change", () => {
      if (this.sound.value !== "off") play(this.sound.value);
      this.#showState();
    });
    $("alerts-open").addEventListener("click", () => {
      $("alerts-why").textContent = obstacle();
      $("alerts").showModal();
    });
    $("alerts").addEventListener("close", () => {
      save({ notify: this.notify.value, sound: this.sound.value });
      this.#showState();
    });
    addEventListener("focus", () => {
      this.unread = 0;
      this.#title();
    });
    onSession(() => this.#showState());
    onReadLost((prefixes, why) => this.#tellOfEnd(prefixes, why));
  }

  /** Show the name of the node in the title. */
  named(name) {
    this.name = `${name} · Dayfly`;
    this.#title();
  }

  /** Alert the user to new records. */
  add(records) {
    if (document.hasFocus()) return;
    for (const record of records) {
      this.unread += 1;
      const { raw, attributes: { title = nameOf(record), priority: sent } = {} } = record;
      const priority = priorityName(sent) ?? "default";
      if (![this.notify, this.sound].some((select) => wants(select, priority))) continue;
      this.gathered.push({
        priority,
        // With the same tag, the browser shows the notifications of several tabs as one.
        options: { tag: record.digest, timestamp: record.time_stamp },
        title: visible(emojiOf(record.attributes?.tags) + title),
        text: visible(
          (manifestIn(record)?.message || (manifestIn(record)?.name ?? raw)).slice(0, TEXT_CHARS),
        ),
      });
      this.timer ??= setTimeout(() => this.#tell(), GATHER_MS);
    }
    this.#title();
  }

  #tell() {
    this.timer = undefined;
    // A notification for several records names the last ones, which should be the most urgent.
    const gathered = this.gathered.splice(0).toSorted((a, b) => rank(a.priority) - rank(b.priority));
    const shown = gathered.filter(({ priority }) => wants(this.notify, priority));
    if (shown.length === 1) show(shown[0].title, shown[0].text, shown[0].options);
    else if (shown.length)
      show(
        plural(shown.length, "new record"),
        shown
          .slice(-3)
          .map(({ title }) => title)
          .join("\n"),
        shown.at(-1).options,
      );
    const { priority } = gathered[gathered.length - 1];
    if (wants(this.sound, priority)) play(priority);
  }

  /** Say that alerts have stopped. The tab may be in front while the user is away, so it always does. */
  async #tellOfEnd(prefixes, why) {
    if (!this.#isOn()) return;
    const what = prefixes.includes("") ? "" : ` for ${prefixWords(prefixes)}`;
    const text = `${why || "This page has lost the right to read."} Log in to get them again.`;
    const options = { tag: "stopped", renotify: true, requireInteraction: true };
    if (wants(this.notify, "max")) show(`Alerts${what} have stopped`, text, options);
    if (wants(this.sound, "max")) play("max");
    await new Promise((resolve) => setTimeout(resolve, LAST_ALERT_MS));
  }

  /** The user wants notifications: ask the browser for permission. If it refuses, say why. */
  async #permit() {
    if (this.notify.value === "off") return this.#showState();
    if (!obstacle()) await Notification.requestPermission();
    const why = permitted()
      ? show("Dayfly", "New records will be announced like this.")
      : obstacle() || "You have not allowed notifications.";
    $("alerts-why").textContent = why;
    if (why) this.notify.value = "off";
    this.#showState();
  }

  #isOn() {
    return [this.notify, this.sound].some(({ value }) => value !== "off");
  }

  #showState() {
    $("alerts-open").textContent = `Alerts: ${this.#isOn() ? "on" : "off"}`;
    put($("alerts-login"), this.#isOn() && session.kind && !session.remembered ? SHORT_LOGIN : "");
  }

  #title() {
    const title = this.unread ? `(${count(this.unread)}) ${this.name}` : this.name;
    if (document.title !== title) document.title = title;
  }
}

const wants = ({ value }, priority) => value !== "off" && rank(priority) >= rank(value);

const permitted = () => isSecureContext && globalThis.Notification?.permission === "granted";

/** Return why the browser does not even ask the user, or an empty text. */
function obstacle() {
  if (!isSecureContext)
    return "Your browser forbids notifications here, because this page came from another computer without HTTPS. Start the node with --http-cert.";
  if (!("Notification" in globalThis)) return "This browser has no notifications for web pages.";
  if (Notification.permission === "denied")
    return "Notifications from this page are blocked. Allow them in the settings of your browser.";
  return "";
}

/** Show a notification. Return why that is not possible, or an empty text. */
function show(title, body, options = {}) {
  try {
    const shown = new Notification(title, { body, silent: true, ...options });
    shown.onclick = () => {
      focus();
      shown.close();
    };
    return "";
  } catch {
    // Chrome on Android
    return "This browser shows notifications only for installed apps.";
  }
}

let audio;

function play(priority) {
  if (!navigator.userActivation?.hasBeenActive) return; // browsers allow sound only after a click or a key
  audio ??= new AudioContext();
  TONES[priority].forEach((pitch, number) => {
    const [tone, volume, start] = [
      audio.createOscillator(),
      audio.createGain(),
      audio.currentTime + number * TONE_S,
    ];
    tone.frequency.value = pitch;
    volume.gain.setValueAtTime(0.2, start);
    volume.gain.exponentialRampToValueAtTime(0.001, start + TONE_S);
    tone.connect(volume).connect(audio.destination);
    tone.start(start);
    tone.stop(start + TONE_S);
  });
}

function load() {
  try {
    return JSON.parse(localStorage.getItem(KEY) ?? "{}") ?? {};
  } catch {
    /* nothing is stored, or this browser stores nothing */
    return {};
  }
}

function save(choices) {
  try {
    localStorage.setItem(KEY, JSON.stringify(choices));
  } catch {
    /* then the choice is lost on reload */
  }
}
