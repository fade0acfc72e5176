// The cluster panel: a map or a table of all nodes, and a card with details of the selected node.

import { Counts } from "./counts.js";
import { $ } from "./dom.js";
import { count, duration, measured, visible } from "./format.js";
import { put } from "./list.js";
import { Map as ClusterMap } from "./map.js";
import { stateWords } from "./states.js";

const isUnknown = (value) => value === null || value === undefined;

const ms = (value) => (value === null || value === undefined ? "–" : `${value.toFixed(1)} ms`);
const same = (value) => (value === true ? "yes" : value === false ? "no" : "–");
const watched = ({ member, down_after_s: s }) =>
  member && s ? `yes, down after ${duration(s * 1000)}` : member ? "no" : "";

/**
 * The command that forgets a departed node. Its id stands in for a name that a shell or the command would
 * misread.
 */
function forget({ state, id, name }) {
  return id && (state === "lost" || state === "stopped")
    ? `dayfly forget ${/^\w[\w.-]*$/.test(name) ? name : id}`
    : "";
}

const COLUMNS = [
  { title: "Node", of: (node) => node.name, text: (node) => node.name },
  { title: "State", of: (node) => node.state, text: (node) => stateWords(node) },
  {
    title: "Stored",
    of: (node) => node.records ?? -1,
    text: (node) => (isUnknown(node.records) ? "–" : count(node.records)),
    number: true,
  },
  { title: "In sync", of: (node) => same(node.in_sync), text: (node) => same(node.in_sync) },
  { title: "Round trip", of: (node) => node.rtt_ms ?? -1, text: (node) => ms(node.rtt_ms), number: true },
  {
    title: "Clock",
    of: (node) => node.offset_ms ?? 0,
    text: (node) => (isUnknown(node.offset_ms) ? "–" : `${node.offset_ms} ms`),
    number: true,
  },
  { title: "Address", of: (node) => node.address, text: (node) => node.address },
];

export class Cluster {
  constructor() {
    this.map = new ClusterMap($("map"), (key) => this.#choose(key));
    this.nodes = [];
    this.reported = []; // the same nodes, before `counts` has annotated them
    this.counts = new Counts();
    this.chosen = null;
    this.sorted = { column: 0, up: true };
    this.cells = new Map();
    this.#head();
    $("show-map").addEventListener("click", () => this.#view(true));
    $("show-table").addEventListener("click", () => this.#view(false));
  }

  show(nodes) {
    const now = performance.now();
    this.reported = nodes;
    this.nodes = this.counts.annotate(nodes, now);
    this.map.show(this.nodes, this.chosen);
    put(
      $("map-about"),
      nodes.length > 1
        ? `The view from ${nodes[0].name}: there is no leader. Peers report their counts every few seconds.`
        : "",
    );
    put($("map-news"), this.counts.news(now));
    this.#table();
    this.#card();
  }

  /** Show the addresses of nodes on this network that this node cannot join. */
  others(addresses) {
    const text = addresses.length
      ? `Also on this network, but with another key or cluster name: ${addresses.join(", ")}`
      : "";
    if ($("other-clusters").textContent !== text) $("other-clusters").textContent = text;
  }

  /** A record arrived from the node with this id, or from a client of this node ("here"). */
  delivered(source) {
    if (source === "here") this.map.pulseOut();
    else this.map.pulseIn(source);
  }

  /** The form is about to post a record. */
  posting() {
    this.beforePost = this.counts.snapshot();
  }

  /** Show the receipt of that post on the map. */
  confirmed({ result, reach }) {
    if (result !== "stored" || !this.reported.length) return;
    const peers = (reach?.peers ?? []).map(({ name }) => visible(name));
    this.counts.confirmed([this.reported[0].name, ...peers], this.beforePost, performance.now());
    this.show(this.reported);
  }

  #view(asMap) {
    $("map-view").hidden = !asMap;
    $("table-view").hidden = asMap;
    $("show-map").setAttribute("aria-pressed", String(asMap));
    $("show-table").setAttribute("aria-pressed", String(!asMap));
  }

  #choose(key) {
    this.chosen = this.chosen === key ? null : key;
    this.show(this.reported);
  }

  #card() {
    const node = this.nodes.find(({ key }) => key === this.chosen);
    $("card").hidden = !node;
    if (!node) return;
    const lines = [
      ["State", stateWords(node)],
      ["Watched", watched(node)],
      ["Address for nodes", node.address],
      ["Address for clients", node.http],
      ["Round trip", isUnknown(node.rtt_ms) ? "" : ms(node.rtt_ms)],
      [
        "Clock difference",
        isUnknown(node.offset_ms) ? "" : `${node.offset_ms > 0 ? "+" : ""}${node.offset_ms} ms`,
      ],
      [
        "Stored",
        isUnknown(node.records) ? "" : `${count(node.records)}, with older values and hidden records`,
      ],
      ["Same records as here", node.state === "self" || isUnknown(node.in_sync) ? "" : same(node.in_sync)],
      ["Last in sync", isUnknown(node.synced_s) ? "" : `${measured(node.synced_s * 1000)} ago`],
      ["Last message", isUnknown(node.heard_s) ? "" : `${measured(node.heard_s * 1000)} ago`],
      ["Encryption key", node.link],
      ["Version", node.version ?? ""],
      ["Problem", node.error ?? ""],
      ["If it is gone for good", forget(node)],
    ].filter(([, text]) => text);
    const key = JSON.stringify([node.name, lines]);
    if (key === this.drawn) return;
    this.drawn = key;
    const title = element("h3", node.name);
    const list = element("dl", "");
    for (const [name, text] of lines) list.append(element("dt", name), element("dd", text));
    $("card").replaceChildren(title, list);
  }

  #head() {
    COLUMNS.forEach(({ title, number }, index) => {
      const cell = element("th", "");
      cell.scope = "col";
      cell.classList.toggle("number", Boolean(number));
      const button = element("button", title);
      button.type = "button";
      button.addEventListener("click", () => {
        this.sorted = { column: index, up: this.sorted.column === index ? !this.sorted.up : true };
        this.#table();
      });
      cell.append(button);
      $("nodes").tHead.rows[0].append(cell);
    });
  }

  #table() {
    const { column, up } = this.sorted;
    const of = COLUMNS[column].of;
    const sign = up ? 1 : -1;
    const nodes = [...this.nodes].sort((a, b) => sign * (of(a) < of(b) ? -1 : of(a) > of(b) ? 1 : 0));
    [...$("nodes").tHead.rows[0].cells].forEach((cell, index) => {
      if (index === column) cell.setAttribute("aria-sort", up ? "ascending" : "descending");
      else cell.removeAttribute("aria-sort");
    });
    $("nodes").tBodies[0].replaceChildren(
      ...nodes.map((node) => {
        const row = element("tr", "");
        row.dataset.state = node.state;
        row.append(
          ...COLUMNS.map(({ text, number }) => {
            const cell = element("td", text(node));
            cell.classList.toggle("number", Boolean(number));
            return cell;
          }),
        );
        return row;
      }),
    );
  }
}

function element(name, text) {
  const made = document.createElement(name);
  made.textContent = text;
  return made;
}
