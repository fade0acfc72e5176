// Draws the points of `/v1/plots/NAME` as a small line.

import { clock } from "./format.js";

/** The `viewBox` of the template. */
const [WIDTH, HEIGHT] = [240, 32];
/** Mirrors api/series/plot.py. */
const NUMBER = /^\s{0,8}[-+]?(\d{1,30}(\.\d{0,30})?|\.\d{1,30})([eE][-+]?\d\d?)?\s{0,8}$/;

export const numberIn = ({ raw }) => (NUMBER.test(raw) ? Number(raw) : null);

/** @param {[number, number, number][]} points time, lowest and highest value; oldest first */
export function drawPlot(figure, points, now) {
  figure.hidden = points.length < 2;
  if (figure.hidden) return;
  const [first, last] = [points[0][0], points.at(-1)[0]];
  const [low, high] = [Math.min(...points.map((point) => point[1])), Math.max(...points.map((point) => point[2]))];
  const x = (time) => (((time - first) / (last - first || 1)) * WIDTH).toFixed(1);
  const y = (value) => (high === low ? HEIGHT / 2 : ((high - value) / (high - low)) * HEIGHT).toFixed(1);
  // Along the highest values and back along the lowest: a band where a span has several, else a line.
  const corners = [...points.map(([time, , top]) => [time, top]), ...points.toReversed()];
  figure.querySelector("polygon").setAttribute("points", corners.map(([time, value]) => `${x(time)},${y(value)}`).join(" "));
  figure.querySelector("figcaption").textContent = `${low === high ? low : `${low} to ${high}`} since ${clock(first, now)}`;
}
