// Which texts are numbers, the curve of a series of them, and its small plot.

import { clock, plural } from "./format.js";
import { put } from "./list.js";

// These mirror node/apps/values/number.py, which explains them.
const SPACE = String.raw`[ \t\r\n\u00a0\u202f\ufeff]{0,8}`;
const TEXT = new RegExp(
  String.raw`^${SPACE}(?:(?:[A-Za-z_]{1,16}=|(?:I?Use%|Used|Avail)\n)${SPACE})?([-+\u2212]?)((?:[\d.,]|[ '\u00a0\u202f](?=\d)){1,61})([eE][-+]?\d\d?)?` +
    `${SPACE}((?:[A-Za-z%°'µμΩ℃℉€$£‰][A-Za-z%°Ω/²³]{0,7})?)${SPACE}$`,
);
const FORMS = [
  /^(?=\.?\d)(\d*)(?:\.(\d*))?$/,
  /^(?![1-9]\d{0,2},\d{3}$)(\d+),(\d+)$/,
  /^(?!\d+,\d+$)([1-9]\d{0,2}(?:,\d{3})+)(?:\.(\d+))?$/,
  /^([1-9]\d{0,2}(?:\.\d{3})+),(\d+)$/,
  /^([1-9]\d{0,2}(?:[ '\u00a0\u202f]\d{3})+)(?:[.,](\d+))?$/,
];

/** Return the number in a record's text with its unit, or null. `shown` is the text without a label. */
export function numberIn({ raw }) {
  const [, sign, digits, exponent = "", unit] = TEXT.exec(raw) ?? [];
  const parts = digits && FORMS.map((form) => form.exec(digits)).find(Boolean);
  if (!parts) return null;
  const value = Number(
    `${sign.replace("\u2212", "-")}${parts[1].replace(/\D/g, "")}.${parts[2] || 0}${exponent}`,
  );
  return { value, unit, shown: withUnit(sign + digits + exponent, unit) };
}

export const withUnit = (number, unit) =>
  unit === "" || unit === "%" ? `${number}${unit}` : `${number} ${unit}`;

/** @typedef {{time: number, value: number}} Reading */
/**
 * A span of time, as `/v1/plots` sends it.
 * @typedef {Record<"first_at" | "time_stamp" | "low" | "low_at" | "high" | "high_at", number>} Point
 */
/**
 * A response of `/v1/plots`. The oldest point comes first.
 * @typedef {{points: Point[], unit?: string, left_out?: number, more?: boolean}} PlotView
 */

/** A silence is a gap if it exceeds all of these: usual intervals, a share of the plot's width, and a time. */
const GAP = { intervals: 5, share: 1 / 200, ms: 5000 };
const SVG = "http://www.w3.org/2000/svg";

/** Make an element with a class, and put the children into it. */
export function make(name, className, ...children) {
  const element = Object.assign(document.createElement(name), { className });
  element.append(...children);
  return element;
}

/** Return the readings that the points stand for, in stretches that end at each long silence. */
function stretchesOf(points) {
  const silences = points.slice(1).map((point, at) => point.first_at - points[at].time_stamp);
  // The upper quartile also suits a sensor that sends a few values at a time.
  const usual = silences.toSorted((a, b) => a - b)[Math.floor((silences.length - 1) * 0.75)];
  const width = points.at(-1).time_stamp - points[0].first_at;
  const gapMs = Math.max(usual * GAP.intervals, width * GAP.share, GAP.ms);
  const stretches = [];
  points.forEach((point, at) => {
    if (at === 0 || silences[at - 1] > gapMs) stretches.push([]);
    stretches.at(-1).push(...readingsOf(point));
  });
  return stretches;
}

function readingsOf(point) {
  const low = { time: point.low_at, value: point.low };
  const high = { time: point.high_at, value: point.high };
  if (low.value !== high.value) return low.time <= high.time ? [low, high] : [high, low];
  if (low.time === point.time_stamp) return [low];
  return [low, { time: point.time_stamp, value: point.low }];
}

/** A line through the readings that fills its box. `x` and `y` return percent from the top left. */
export class Curve {
  element = document.createElementNS(SVG, "svg");
  line = this.element.appendChild(document.createElementNS(SVG, "path"));
  ends = this.element.appendChild(document.createElementNS(SVG, "path"));
  first = 0;
  last = 0;
  bottom = 0;
  top = 0;

  constructor() {
    this.element.setAttribute("class", "curve");
    this.element.setAttribute("viewBox", "0 0 100 100");
    this.element.setAttribute("preserveAspectRatio", "none");
  }

  x(time) {
    return (100 * (time - this.first)) / (this.last - this.first || 1);
  }

  y(value) {
    return this.top === this.bottom ? 50 : (100 * (this.top - value)) / (this.top - this.bottom);
  }

  /** Draw two or more points between the values `bottom` and `top`. Return the readings, oldest first. */
  draw(points, bottom, top) {
    Object.assign(this, { first: points[0].first_at, last: points.at(-1).time_stamp, bottom, top });
    const stretches = stretchesOf(points);
    const place = ({ time, value }) => `${this.x(time).toFixed(2)},${this.y(value).toFixed(2)}`;
    this.line.setAttribute("d", stretches.map((stretch) => `M${stretch.map(place).join(" ")}`).join(""));
    // Each stretch ends in a dot, or a single value between two gaps would be invisible.
    this.ends.setAttribute("d", stretches.map((stretch) => `M${place(stretch.at(-1))}h0.01`).join(""));
    return stretches.flat();
  }
}

export class Plot {
  constructor() {
    this.curve = new Curve();
    this.labels = ["high", "low", "first", "last"].map((name) => make("span", name));
    /** It goes beside `element`, because it also explains why there is no plot. */
    this.leftOut = make("p", "not-plotted warning");
    this.element = make("div", "plot", this.curve.element, ...this.labels);
    Object.assign(this.element, { role: "img", hidden: true });
  }

  /** @param {PlotView} plot */
  draw({ points, unit = "", left_out: leftOut = 0, more = false }, now) {
    const lacks = [leftOut && plural(leftOut, "value"), more && "the oldest values"].filter(Boolean);
    put(this.leftOut, lacks.length ? `Not plotted: ${lacks.join(", and ")}` : "");
    this.element.hidden = points.length < 2;
    if (this.element.hidden) return;
    const [low, high] = [
      Math.min(...points.map((point) => point.low)),
      Math.max(...points.map((point) => point.high)),
    ];
    this.curve.draw(points, low, high);
    const { first, last } = this.curve;
    const time = (ms) => (last - first < 600_000 ? clock(ms, now) : clock(ms, now).slice(0, -":00".length));
    const texts = [withUnit(high, unit), withUnit(low, unit), time(first), time(last)];
    this.labels.forEach((label, at) => put(label, texts[at]));
    this.element.classList.toggle("flat", high === low);
    this.element.ariaLabel = `${high === low ? "Always" : `${texts[1]} to`} ${texts[0]}, from ${texts[2]} to ${texts[3]}`;
  }
}
