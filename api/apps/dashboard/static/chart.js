// The large plot of a name: axes, the extremes with their times, and a cursor that reads off values.

import { element } from "./dom.js";
import { clock, plural } from "./format.js";
import { put } from "./list.js";
import { Curve, make, withUnit } from "./plot.js";

/** The cursor snaps to the closest reading within this width, so that a finger can hit a thin peak. */
const SNAP_PX = 12;
/** The least distance between two labels of the time axis. */
const TIME_LABEL_PX = 64;
const TIME_STEPS_S = [1, 2, 5, 15, 30, 60, 120, 300, 900, 1800, 3600, 7200, 10_800, 21_600, 43_200];
const DAY_S = 86_400;
const DAY = new Intl.DateTimeFormat("en-GB", { day: "numeric", month: "short" });
const HINT = "Point at the plot, or use the arrow keys.";

export class Chart {
  curve = new Curve();
  /** @type {import("./plot.js").Reading[]} */
  readings = [];
  /** @type {?import("./plot.js").Reading} */
  chosen = null;
  unit = "";
  /** It goes beside `element`, because it also explains why there is no plot. */
  leftOut = element("p", { className: "not-plotted warning", hidden: true });
  highest = extremeButton();
  lowest = extremeButton();
  readout = make("p", "readout", HINT);
  valueAxis = make("div", "value-axis");
  timeAxis = make("div", "time-axis");
  grid = make("div", "grid");
  dot = make("i", "");
  cursor = element("div", { className: "cursor", hidden: true }, this.dot);
  area = make("div", "area", this.grid, this.curve.element, this.cursor);

  /**
   * @param {() => number} now returns the node's time
   * @param {number} startAt the time at which the cursor begins, or 0
   * @param {(time: number) => void} onPick called after a click or Enter, with the cursor's time
   */
  constructor(now, startAt, onPick) {
    this.now = now;
    if (startAt) this.chosen = { time: startAt, value: NaN };
    this.pick = () => onPick(this.readings[this.#index()].time);
    this.area.addEventListener("click", this.pick);
    const head = make("div", "extremes", this.highest, this.lowest, this.readout);
    this.element = make("div", "chart", head, this.valueAxis, this.area, this.timeAxis);
    this.element.hidden = true;
    this.valueAxis.ariaHidden = this.timeAxis.ariaHidden = "true";
    Object.assign(this.area, { role: "slider", tabIndex: 0, ariaLabel: "Plot of the values" });
    for (const type of ["pointerdown", "pointermove"])
      this.area.addEventListener(type, (event) => this.#point(event));
    this.area.addEventListener("keydown", (event) => this.#step(event));
    new ResizeObserver(() => this.#drawTimeAxis()).observe(this.area);
  }

  /** @param {import("./plot.js").PlotView} plot */
  draw({ points, unit = "", left_out: leftOut = 0, more = false }) {
    const isWhole = !leftOut && !more;
    this.leftOut.hidden = isWhole || !points.length; // Nobody expects a plot of texts.
    if (points.length === 1) put(this.leftOut, noPlotWords(unit));
    else if (points.length)
      put(this.leftOut, leftOutWords(leftOut, unit, more && clock(points[0].first_at, this.now())));
    this.element.hidden = points.length < 2;
    if (this.element.hidden) return;
    const low = Math.min(...points.map((point) => point.low));
    const high = Math.max(...points.map((point) => point.high));
    const ticks = valueTicks(low, high);
    this.unit = unit;
    this.readings = this.curve.draw(points, ticks[0], ticks.at(-1));
    this.valueAxis.replaceChildren(...ticks.map((tick) => make("span", "", withUnit(tick, unit))));
    this.grid.replaceChildren(...ticks.map(() => make("i", "")));
    this.#drawTimeAxis();
    this.#showExtreme(this.highest, isWhole ? "Highest" : "Highest plotted", high);
    this.#showExtreme(this.lowest, isWhole ? "Lowest" : "Lowest plotted", low);
    const { chosen } = this;
    const distance = ({ time, value }) =>
      Math.abs(time - (chosen?.time ?? 0)) + Number(value !== chosen?.value);
    this.#choose(chosen && closest(this.readings, distance));
  }

  #drawTimeAxis() {
    const { first, last } = this.curve;
    const labelsMax = Math.max(2, this.area.clientWidth / TIME_LABEL_PX);
    const labels = timeTicks(first, last, labelsMax).map(({ time, text }) => {
      const label = make("span", "", text);
      label.style.left = `${this.curve.x(time)}%`;
      return label;
    });
    this.timeAxis.replaceChildren(...labels);
  }

  #showExtreme(button, label, value) {
    const reading = closest(this.readings, (each) => Math.abs(each.value - value));
    put(button.querySelector("span"), label);
    put(button.querySelector("strong"), withUnit(value, this.unit));
    put(button.querySelector("time"), clock(reading.time, this.now()));
    button.onclick = () => {
      this.#choose(reading);
      this.pick();
      this.area.focus();
    };
  }

  /** Put the cursor on a reading, or hide it. The slider then stands at the newest. */
  #choose(reading) {
    this.chosen = reading;
    const { time, value } = this.readings[this.#index()];
    const [shown, when] = [withUnit(value, this.unit), ` at ${clock(time, this.now())}`];
    this.area.ariaValueMax = String(this.readings.length - 1);
    this.area.ariaValueNow = String(this.#index());
    this.area.ariaValueText = shown + when;
    this.cursor.hidden = !reading;
    if (!reading) return;
    this.readout.replaceChildren(make("strong", "", shown), when);
    this.cursor.style.left = `${this.curve.x(time)}%`;
    this.dot.style.top = `${this.curve.y(value)}%`;
  }

  #index() {
    return this.chosen ? this.readings.indexOf(this.chosen) : this.readings.length - 1;
  }

  #point({ clientX, clientY }) {
    const box = this.area.getBoundingClientRect();
    const dx = ({ time }) => Math.abs(box.left + (this.curve.x(time) * box.width) / 100 - clientX);
    const dy = ({ value }) => Math.abs(box.top + (this.curve.y(value) * box.height) / 100 - clientY);
    const near = this.readings.filter((reading) => dx(reading) <= SNAP_PX);
    if (near.length) this.#choose(closest(near, (reading) => Math.hypot(dx(reading), dy(reading))));
    else this.#choose(closest(this.readings, dx));
  }

  #step(event) {
    if (event.key === "Enter") return this.pick();
    const { length } = this.readings;
    const page = Math.ceil(length / 20);
    const steps = {
      ArrowLeft: -1,
      ArrowDown: -1,
      ArrowRight: 1,
      ArrowUp: 1,
      PageDown: -page,
      PageUp: page,
      Home: -length,
      End: length,
    };
    if (!(event.key in steps) || event.altKey || event.metaKey) return; // With those, an arrow is Back.
    event.preventDefault();
    this.#choose(this.readings[Math.max(0, Math.min(length - 1, this.#index() + steps[event.key]))]);
  }
}

const unitWords = (unit) => (unit ? `in ${unit}` : "without a unit");

function noPlotWords(unit) {
  return `There is no plot, because only one value is an unambiguous number ${unitWords(unit)}.`;
}

/** Say what the plot lacks. `start` is the time of its first value, if the series has older ones. */
function leftOutWords(leftOut, unit, start) {
  const shown = `unambiguous numbers ${unitWords(unit)}`;
  return [
    leftOut &&
      `The plot leaves out ${plural(leftOut, "value")}, which may look like a gap. It shows only ${shown}.`,
    start && `This name has too many values for one plot. Those before ${start} are left out.`,
  ]
    .filter(Boolean)
    .join(" ");
}

function extremeButton() {
  return make("button", "quiet", make("span", ""), " ", make("strong", ""), " ", make("time", ""));
}

/** Return the first of the items with the least distance. */
function closest(items, distance) {
  return items.reduce((best, item) => (distance(item) < distance(best) ? item : best));
}

/** Return a few round values at equal distances that enclose `low` and `high`, lowest first. */
function valueTicks(low, high) {
  if (low === high) return [low];
  // A finer step would be lost in the precision of a float.
  const rough = Math.max((high - low) / 5, Math.abs(high) * 1e-13);
  const power = 10 ** Math.floor(Math.log10(rough));
  const step = power * ([1, 2, 5].find((factor) => factor * power >= rough) ?? 10);
  const ticks = [];
  for (let n = Math.floor(low / step); n <= Math.ceil(high / step); n += 1)
    ticks.push(Number((n * step).toPrecision(15)));
  return ticks;
}

/** Return round local times between `first` and `last`, with their labels. Midnight gets its date. */
function timeTicks(first, last, countMax) {
  const roughS = (last - first) / 1000 / countMax;
  const stepS = TIME_STEPS_S.find((step) => step >= roughS) ?? Math.ceil(roughS / DAY_S) * DAY_S;
  const stepMs = stepS * 1000;
  const midnight = new Date(first).setHours(0, 0, 0, 0);
  const ticks = [];
  for (let time = midnight + Math.ceil((first - midnight) / stepMs) * stepMs; time <= last; time += stepMs) {
    const text = clock(time, time);
    if (text === "00:00:00" || stepS >= DAY_S) ticks.push({ time, text: DAY.format(time) });
    else ticks.push({ time, text: stepS < 60 ? text : text.slice(0, -":00".length) });
  }
  return ticks;
}
