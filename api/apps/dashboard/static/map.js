// The map shows up to RING_MAX nodes as a ring, with the path from this node to each. More nodes are shown as
// a grid.
// A dot runs along a connection when a record arrives over it.

import { count, plural } from "./format.js";
import { SHAPES, stateLabel, stateWords } from "./states.js";

const RING_MAX = 32;
/** With more nodes than this, the map has room only for names and counts. The shape still shows the state. */
const DETAILED_MAX = 8;
const WIDTH = 360;
const LINE = 15;
const LINE_CHARS = 14;
const PULSE_MS = 500;
/**
 * A stream of records gets one dot in each period of this length. All connections share the periods, so the
 * browser has no frames to draw for most of the time.
 */
const STREAM_PERIOD_MS = 3000;

const SVG = "http://www.w3.org/2000/svg";
const still = matchMedia("(prefers-reduced-motion: reduce)");

export class Map {
  constructor(svg, onChoose) {
    this.svg = svg;
    this.onChoose = onChoose;
    this.height = 0;
    this.places = new globalThis.Map(); // by key
    this.marks = new globalThis.Map(); // by key
    this.layers = ["ring", "links", "pulses", "nodes"].map((name) =>
      this.svg.appendChild(make("g", { class: name })),
    );
    this.lastRecordAt = new globalThis.Map(); // by connection and direction
    new IntersectionObserver(() => this.nodes && this.fit()).observe(svg);
  }

  show(nodes, chosen) {
    this.nodes = nodes;
    const ring = nodes.length <= RING_MAX;
    this.height = ring ? this.#ring(nodes) : this.#grid(nodes);
    this.svg.classList.toggle("grid", !ring);
    this.crowded = nodes.length > DETAILED_MAX;
    this.svg.classList.toggle("crowded", this.crowded);
    const keys = new Set(nodes.map(({ key }) => key));
    for (const [key, mark] of this.marks) {
      if (!keys.has(key)) {
        mark.group.remove();
        this.marks.delete(key);
      }
    }
    for (const node of nodes) this.#mark(node, chosen);
    this.#links(ring ? nodes : []);
    this.fit();
  }

  /** Make room for long names. They can be measured only while the map is shown. */
  fit() {
    const { x, y, width, height } = this.layers[3].getBBox();
    const [top, bottom] = [Math.min(0, Math.floor(y)), Math.max(this.height, Math.ceil(y + height))];
    const [left, right] = [Math.min(0, Math.floor(x)), Math.max(WIDTH, Math.ceil(x + width))];
    set(this.svg, { viewBox: `${left} ${top} ${right - left} ${bottom - top}` });
  }

  /** A client posted a record to this node, which sends it to all peers. */
  pulseOut() {
    const [self, ...others] = this.nodes ?? [];
    for (const node of others) this.#pulse(self, node);
  }

  /** A record arrived from the node with this id. */
  pulseIn(id) {
    const node = (this.nodes ?? []).find((known) => known.id === id);
    if (node) this.#pulse(node, this.nodes[0]);
  }

  #ring(nodes) {
    const alone = nodes.length === 1;
    const { rx, ry, above } = ringSize(nodes.length);
    const [x, y] = [WIDTH / 2, above + ry];
    this.places = new globalThis.Map(
      nodes.map(({ key }, index) => {
        const angle = (2 * Math.PI * index) / nodes.length - Math.PI / 2;
        return [
          key,
          {
            x: x + rx * Math.cos(angle),
            y: y + ry * Math.sin(angle),
            dx: Math.cos(angle),
            dy: alone ? 1 : Math.sin(angle),
          },
        ];
      }),
    );
    this.layers[0].replaceChildren(...(alone ? [] : [make("ellipse", { cx: x, cy: y, rx, ry })]));
    return Math.max(y + ry, ...[...this.places.values()].map((place) => place.y + 24)) + 8;
  }

  #grid(nodes) {
    const columns = Math.ceil(Math.sqrt(nodes.length * 1.6));
    const step = WIDTH / columns;
    this.places = new globalThis.Map(
      nodes.map(({ key }, index) => [
        key,
        {
          x: (index % columns) * step + step / 2,
          y: Math.floor(index / columns) * step + step / 2,
          dx: 0,
          dy: 1,
          scale: Math.min(1, step / 26),
        },
      ]),
    );
    this.layers[0].replaceChildren();
    return Math.ceil(nodes.length / columns) * step;
  }

  #mark(node, chosen) {
    let mark = this.marks.get(node.key);
    if (!mark) {
      const group = make("g", { class: "node", tabindex: "0", role: "button" });
      mark = {
        group,
        halo: make("circle", { r: 15, class: "halo" }),
        shape: make("path", {}),
        name: make("text", { class: "name" }),
        state: make("text", { class: "state" }),
        count: make("text", { class: "count" }),
        note: make("text", { class: "note" }),
      };
      // The spaces are not drawn. They keep the words apart for tools that read the text.
      group.append(mark.halo, mark.shape, mark.name, " ", mark.state, " ", mark.count, " ", mark.note);
      group.addEventListener("click", () => this.onChoose(node.key));
      group.addEventListener("keydown", (event) => {
        if (event.key !== "Enter" && event.key !== " ") return;
        event.preventDefault();
        this.onChoose(node.key);
      });
      this.marks.set(node.key, mark);
      this.layers[3].append(group);
    }
    const { x, y, dx, dy, scale = 1 } = this.places.get(node.key);
    mark.group.classList.toggle("fresh", Boolean(node.note));
    mark.group.dataset.state = node.state;
    set(mark.group, {
      transform: `translate(${x.toFixed(1)} ${y.toFixed(1)}) scale(${scale.toFixed(2)})`,
      "aria-pressed": String(node.key === chosen),
    });
    set(mark.shape, { d: SHAPES[node.state] ?? SHAPES.member });
    const anchor = Math.abs(dx) < 0.01 ? "middle" : dx > 0 ? "start" : "end";
    const texts = this.crowded ? briefly(node) : inDetail(node);
    const below = (Object.values(texts).flat().length - 1) * LINE;
    const tx = anchor === "middle" ? 0 : 20 * Math.sign(dx);
    let ty = 5 - below / 2;
    if (anchor === "middle") ty = dy < 0 ? -22 - below : 31;
    for (const [part, lines] of Object.entries(texts)) {
      label(mark[part], lines, tx, ty, anchor);
      ty += lines.length * LINE;
    }
    // A note comes and goes, so it stands where it moves no other line.
    const note = node.note && !this.crowded ? [node.note] : [];
    if (anchor === "middle") label(mark.note, note, 20, 4, "start");
    else label(mark.note, note, tx, ty, anchor);
    // Voice control finds a button by its visible words, so the label has them in their order (WCAG 2.5.3).
    const words = new Set([...texts.state, held(node), ...note, stateWords(node)].filter(Boolean));
    set(mark.group, { "aria-label": `${node.name}: ${[...words].join(", ")}` });
  }

  #links(nodes) {
    const [self, ...others] = nodes;
    const reached = others.filter(({ state }) => ["up", "suspect", "member"].includes(state));
    const before = (node) =>
      node.state === "member" ? reached.find((other) => other !== node && other.name === node.via) : self;
    this.layers[1].replaceChildren(
      ...reached.filter(before).map((node) => {
        const [a, b] = [this.places.get(before(node).key), this.places.get(node.key)];
        return make("line", { x1: a.x, y1: a.y, x2: b.x, y2: b.y, "data-state": node.state });
      }),
    );
  }

  #pulse(from, to) {
    if (still.matches || document.hidden || this.svg.classList.contains("grid")) return;
    const linked = [from, to].every(({ state }) => state === "up" || state === "self");
    if (!linked) return;
    const now = performance.now();
    const link = `${from.key} ${to.key}`;
    const last = this.lastRecordAt.get(link) ?? -Infinity;
    this.lastRecordAt.set(link, now);
    const isStream = now - last < PULSE_MS;
    if (isStream && Math.floor(now / STREAM_PERIOD_MS) === Math.floor(last / STREAM_PERIOD_MS)) return;
    const [a, b] = [this.places.get(from.key), this.places.get(to.key)];
    const dot = make("circle", { r: 4 });
    this.layers[2].append(dot);
    const at = ({ x, y }) => ({ transform: `translate(${x}px, ${y}px)` });
    dot
      .animate([at(a), at(b)], { duration: PULSE_MS, easing: "ease-in-out" })
      .finished.finally(() => dot.remove());
  }
}

/** Return the radii of the ring for so many nodes, and the room for the label above it. */
function ringSize(nodes) {
  if (nodes === 1) return { rx: 0, ry: 0, above: 20 };
  if (nodes <= DETAILED_MAX) return { rx: 84, ry: Math.max(68, nodes * 12), above: 68 };
  return { rx: 92, ry: Math.max(100, nodes * 7), above: 40 };
}

/** Return the lines beside a node. */
function inDetail(node) {
  return {
    name: wrapped(node.name),
    state: [stateLabel(node)].filter(Boolean),
    count: [held(node)].filter(Boolean),
  };
}

/** Return one line, because in a crowd a second would cover the neighbour. */
function briefly({ name, records }) {
  return { name: [Number.isInteger(records) ? `${name} · ${count(records)}` : name], state: [], count: [] };
}

/** Return a node's count in words. A node that is reached through others reports none. */
function held({ records, had }) {
  if (Number.isInteger(had)) return `had ${count(had)}`;
  return Number.isInteger(records) ? plural(records, "record") : "";
}

function make(name, attributes) {
  return set(document.createElementNS(SVG, name), attributes);
}

function set(element, attributes) {
  for (const [name, value] of Object.entries(attributes)) {
    if (element.getAttribute(name) !== String(value)) element.setAttribute(name, value);
  }
  return element;
}

/** Break a name into lines, after a separator if there is one. */
function wrapped(name) {
  return (
    name.match(new RegExp(`.{1,${LINE_CHARS}}$|.{3,${LINE_CHARS - 1}}[-_.: ]|.{1,${LINE_CHARS}}`, "gsu")) ??
    []
  );
}

function label(element, lines, x, y, anchor) {
  if (element.textContent !== lines.join(""))
    element.replaceChildren(...lines.map((line) => Object.assign(make("tspan", {}), { textContent: line })));
  [...element.children].forEach((line, at) => set(line, { x, y: y + at * LINE }));
  set(element, { "text-anchor": anchor });
}
