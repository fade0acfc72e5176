// Which texts are numbers, and the plot of a series of them with its scale.

import { clock } from "./format.js";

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

const withUnit = (number, unit) => (unit === "" || unit === "%" ? `${number}${unit}` : `${number} ${unit}`);

const [WIDTH, HEIGHT] = [300, 48];

/** Make an element with a class, and put the children into it. */
export function make(name, className, ...children) {
  const element = Object.assign(document.createElement(name), { className });
  element.append(...children);
  return element;
}

export class Plot {
  constructor() {
    const svg = document.createElementNS("http://www.w3.org/2000/svg", "svg");
    svg.setAttribute("viewBox", `0 0 ${WIDTH} ${HEIGHT}`);
    svg.setAttribute("preserveAspectRatio", "none");
    this.line = svg.appendChild(document.createElementNS(svg.namespaceURI, "polygon"));
    this.labels = ["high", "low", "first", "last"].map((name) => make("span", name));
    this.element = make("div", "plot", svg, ...this.labels);
    Object.assign(this.element, { role: "img", hidden: true });
  }

  /** @param {{time_stamp: number, low: number, high: number}[]} points oldest first */
  draw(points, unit, now) {
    this.element.hidden = points.length < 2;
    if (this.element.hidden) return;
    const [first, last] = [points[0].time_stamp, points[points.length - 1].time_stamp];
    const [low, high] = [
      Math.min(...points.map((point) => point.low)),
      Math.max(...points.map((point) => point.high)),
    ];
    const x = (time) => (((time - first) / (last - first || 1)) * WIDTH).toFixed(1);
    const y = (value) => (high === low ? HEIGHT / 2 : ((high - value) / (high - low)) * HEIGHT).toFixed(1);
    const edge = (side) => points.map((point) => `${x(point.time_stamp)},${y(point[side])}`);
    // The line runs along the highest values and back along the lowest, so a span with several is a band.
    this.line.setAttribute("points", [...edge("high"), ...edge("low").toReversed()].join(" "));
    const time = (ms) => (last - first < 600_000 ? clock(ms, now) : clock(ms, now).slice(0, -":00".length));
    const texts = [withUnit(high, unit), withUnit(low, unit), time(first), time(last)];
    this.labels.forEach((label, at) => (label.textContent = texts[at]));
    this.element.classList.toggle("flat", high === low);
    this.element.ariaLabel = `${high === low ? "Always" : `${texts[1]} to`} ${texts[0]}, from ${texts[2]} to ${texts[3]}`;
  }
}
