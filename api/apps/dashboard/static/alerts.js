// Tells the user about new records while another tab or program is in front: with a number in the title of
// this tab, and, if the user has chosen that, with notifications and a sound.

import { $ } from "./dom.js";
import { emojiOf } from "./emoji.js";
import { manifestIn } from "./file.js";
import { PRIORITIES, count, plural, priorityName, visible } from "./format.js";
import { nameOf } from "./series.js";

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
    this.sound.addEventListener("change", () => this.sound.value === "off" || play(this.sound.value));
    $("alerts-open").addEventListener("click", () => {
      $("alerts-why").textContent = obstacle();
      $("alerts").showModal();
    });
    $("alerts").addEventListener("close", () => {
      save({ notify: this.notify.value, sound: this.sound.value });
      this.#button();
    });
    addEventListener("focus", () => {
      this.unread = 0;
      this.#title();
    });
    this.#button();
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
    if (shown.length === 1) show(shown[0].title, shown[0].text);
    else if (shown.length)
      show(
        plural(shown.length, "new record"),
        shown
          .slice(-3)
          .map(({ title }) => title)
          .join("\n"),
      );
    const { priority } = gathered[gathered.length - 1];
    if (wants(this.sound, priority)) play(priority);
  }

  /** The user wants notifications: ask the browser for permission. If it refuses, say why. */
  async #permit() {
    if (this.notify.value === "off") return;
    if (!obstacle()) await Notification.requestPermission();
    const why = permitted()
      ? show("Dayfly", "New records will be announced like this.")
      : obstacle() || "You have not allowed notifications.";
    $("alerts-why").textContent = why;
    if (why) this.notify.value = "off";
    this.#button();
  }

  #button() {
    const on = [this.notify, this.sound].some(({ value }) => value !== "off");
    $("alerts-open").textContent = `Alerts: ${on ? "on" : "off"}`;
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
function show(title, body) {
  try {
    const shown = new Notification(title, { body, silent: true });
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
