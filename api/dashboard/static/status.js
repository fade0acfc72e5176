// Loads the state of the node and its peers every two seconds, and shows it in the cluster's panel.
// A fault that the line does not cover is repeated below the line.

import { ask } from "./ask.js";
import { count, duration, plural, visible } from "./format.js";
import { readsEverything } from "./session.js";

const EVERY_MS = 2000;

/** Samples of the clock offset. The one with the shortest round trip is used. */
const CLOCKS_MAX = 8;

const NO_WEBSOCKET = [
  "lost",
  "No live updates: the node answers, but its WebSocket fails. A proxy must pass on Upgrade, Connection and Host.",
  true,
];

const DEFAULT_CLUSTER = "dayfly";

const NO_PEERS = { peers: [], other_clusters: [], heard_in_vain: {} };

const $ = (id) => document.getElementById(id);

export class Status {
  /** @param {(nodes: object[], others: string[]) => void} onNodes called with all nodes after each update, this node first,
   * and with the addresses of other clusters on this network */
  constructor(onNodes) {
    this.onNodes = onNodes;
    this.onHealth = () => {};
    this.node = null;
    this.nodes = []; // this node first, then by name
    this.heard = 0; // nodes that announce themselves and cannot be reached
    this.connected = false;
    this.follows = true; // false if the page may not read, and so has no WebSocket
    this.refusals = 0; // failed WebSocket handshakes since a plain request last failed
    this.offsetMs = 0; // the node's clock minus the browser's
    this.offsetErrorMs = 0; // half the round trip of that measurement
    this.clocks = [];
    this.names = new Map();
    this.totals = null; // of `/v1/topics`; those of `/v1/node` include hidden records
    setInterval(() => document.hidden || this.refresh(), EVERY_MS);
    document.addEventListener("visibilitychange", () => document.hidden || this.refresh());
  }

  /** The time by the node's clock, in Unix milliseconds. */
  now = () => Date.now() + this.offsetMs;

  nameOf = (id) => this.names.get(id) ?? "another node";

  /** The node gave a record this time stamp, so its clock shows at least this time. */
  notBefore(timeMs) {
    this.offsetMs = Math.max(this.offsetMs, timeMs - Date.now());
  }

  /** The WebSocket was opened or closed. */
  connection(up, refused = false) {
    this.refusals = refused ? this.refusals + 1 : 0;
    this.connected = up;
    this.refresh();
    this.#draw();
  }

  counted(totals) {
    this.totals = totals;
    this.#draw();
  }

  async refresh() {
    this.refreshAgain = this.refreshing; // a running request may have been answered too early to show what happened
    if (this.refreshing) return;
    this.refreshing = true;
    try {
      const start = Date.now();
      const node = await ask("/v1/node");
      const end = Date.now();
      this.#clock(node.wall_ms - (start + end) / 2, end - start);
      const {
        peers,
        other_clusters: others,
        heard_in_vain: heard,
        former_names: former = {},
      } = readsEverything() ? await ask("/v1/peers") : NO_PEERS;
      this.node = node;
      this.connected ||= !this.follows;
      this.heard = Object.keys(heard).length;
      for (const [id, name] of Object.entries(former)) this.names.set(id, visible(name));
      this.#remember(node, peers);
      this.onNodes(this.nodes, others);
    } catch {
      /* if the node is gone, the WebSocket notices */
      this.refusals = 0;
      this.connected &&= this.follows;
    } finally {
      this.refreshing = false;
    }
    this.#draw();
    if (this.refreshAgain) this.refresh();
  }

  #clock(offsetMs, tripMs) {
    if (Math.abs(offsetMs - this.offsetMs) > 1000) this.clocks = []; // one of the clocks was changed: measure again
    this.clocks.push({ offsetMs, tripMs });
    this.clocks = this.clocks.slice(-CLOCKS_MAX);
    const quickest = this.clocks.reduce((best, one) => (one.tripMs < best.tripMs ? one : best));
    this.offsetMs = quickest.offsetMs;
    this.offsetErrorMs = quickest.tripMs / 2;
  }

  #remember(node, peers) {
    const own = {
      key: node.id,
      id: node.id,
      name: node.name,
      address: node.peer,
      http: location.origin,
      state: "self",
      in_sync: node.in_sync,
      records: node.records + node.withdrawals,
      version: node.version,
      link: node.links,
      member: node.member,
      down_after_s: node.down_after_s,
    };
    const found = peers.map(shown).map((peer) => {
      const key = peer.id || peer.address;
      return { ...peer, key, link: peer.key, name: peer.name || peer.address };
    });
    const unique = new Map([own, ...found].map((entry) => [entry.key, entry]));
    const [, ...others] = unique.values();
    others.sort((a, b) => a.name.localeCompare(b.name));
    this.nodes = [own, ...others];
    for (const { id, name } of this.nodes) if (id) this.names.set(id, name);
  }

  #draw() {
    const node = this.node;
    const [state, words, forward] =
      this.refusals > 2
        ? NO_WEBSOCKET
        : (readsEverything() ? health : limitedHealth)(this.connected, node, this.nodes, this.heard);
    if ($("health").dataset.state !== state || $("health-words").textContent !== words) {
      $("health").dataset.state = state;
      $("health").querySelector("use").setAttribute("href", `#mark-${state}`);
      $("health-words").textContent = words;
      $("trouble").textContent = forward ? words : "";
      this.onHealth(state, words);
    }
    if (!node) return;
    $("node-name").textContent = node.name;
    $("subtitle").textContent =
      `Dayfly ${node.version}${node.cluster && node.cluster !== DEFAULT_CLUSTER ? ` · cluster ${node.cluster}` : ""}`;
    if (!readsEverything()) return;
    const others = this.nodes.filter(({ state: s }) => s !== "stopped" && s !== "self");
    const reached = others.filter(({ state: s }) => s !== "lost").length;
    $("fact-peers").textContent =
      `${count(reached)}/${count(Math.max(others.length + this.heard, node.members - 1))}`;
    $("fact-records").textContent = this.totals ? count(this.totals.records) : "–";
    $("fact-oldest").textContent = this.totals?.next_expiry
      ? duration(this.totals.next_expiry - this.now())
      : "–";
    $("fact-links").textContent = node.links === "open" ? "not encrypted" : "encrypted";
    $("fact-links").title = node.links;
  }
}

/** Return the state of the cluster: a word that selects the icon, a text, and whether to repeat it below the line. Pure. */
export function health(connected, node, nodes, heard = 0) {
  if (!connected)
    return node ? ["lost", "No connection to this node. Trying again …"] : ["wait", "Connecting"];
  if (!node) return ["wait", "Connecting"];
  if (!node.ready)
    return ["wait", node.peers_up ? "Loading records from other nodes" : "Looking for other nodes"];
  if (node.journal?.trouble) return ["lost", `Posts are refused: ${node.journal.trouble}`];
  const { records_max: recordsMax, bytes_max: bytesMax, raw_bytes_max: rawMax } = node.limits;
  const spare = Math.min(rawMax, Math.floor(bytesMax / 100)); // This mirrors `is_store_full` in node/status/summary.py.
  if (node.records + node.withdrawals >= recordsMax || node.bytes + spare > bytesMax)
    return ["lost", "Full: no posts until records expire"];
  if (heard)
    return ["suspect", `Hears ${plural(heard, "node")} and cannot connect: check the firewall`, true];
  // The line tells of known machines. A member that is not watched, such as a laptop, may be away.
  const others = nodes.filter(({ state }) => state !== "self");
  const mayLeave = ({ member, down_after_s: s }) => member && !s;
  if (node.isolated && !(others.length && others.every(mayLeave)))
    return ["lost", "This node should have peers and has none", !others.length];
  const lost = others.filter((other) => other.state === "lost" && !mayLeave(other));
  if (lost.length)
    return [
      "suspect",
      lost.length === 1 ? `${lost[0].name} cannot be reached` : `${lost.length} nodes cannot be reached`,
    ];
  const silent = others.filter((other) => other.state === "suspect" && !mayLeave(other));
  if (silent.length)
    return [
      "suspect",
      silent.length === 1 ? `${silent[0].name} does not answer` : `${silent.length} nodes do not answer`,
    ];
  if (!node.in_sync) return ["wait", "Comparing records with other nodes"];
  if (node.members < 2)
    return ["up", others.length ? "Healthy: the other nodes are away" : "Healthy: no other nodes"];
  // This node compares records only with its peers, so it cannot vouch for the nodes behind them.
  const vias = nodes.filter(({ state, via }) => state === "member" && via).map(({ via }) => via);
  if (vias.length)
    return [
      "up",
      `Healthy: ${node.members} nodes, ${vias.length} through ${new Set(vias).size === 1 ? vias[0] : "others"}`,
    ];
  return ["up", `Healthy: all ${node.members} nodes hold the same records`];
}

/** A limited token is told nothing about the cluster, so the page must not call it healthy. */
function limitedHealth(connected, node) {
  return connected && node?.ready
    ? ["up", "Connected to this node"]
    : health(connected, node && { ready: false, peers_up: 1 }, []);
}

/** Make the control characters in the texts of a peer visible. */
function shown(peer) {
  return Object.fromEntries(
    Object.entries(peer).map(([key, value]) => [key, typeof value === "string" ? visible(value) : value]),
  );
}
