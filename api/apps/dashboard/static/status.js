// Loads the state of the node and its peers every two seconds, and shows it in the cluster's panel.
// Only the node judges whether all is fine, and line.js shows its verdict. This panel states facts.

import { answerTo, ask } from "./ask.js";
import { $ } from "./dom.js";
import { count, duration, visible } from "./format.js";
import { put } from "./list.js";
import { readsEverything } from "./session.js";

const EVERY_MS = 2000;
/** How long after a new record the state is loaded again. The map's dot has then arrived. */
const AFTER_RECORD_MS = 500;

/** Samples of the clock offset. The one with the shortest round trip is used. */
const CLOCKS_MAX = 8;

const NO_WEBSOCKET =
  "No live updates: the node answers, but its WebSocket fails. " +
  "A proxy must pass on Upgrade, Connection and Host.";

const BEHIND = "This node is fetching the records that it missed, so what it shows may be outdated.";

/** Begins the sentence about a node that shares its records with others. */
export const CONNECTED = "Connected: ";

const DEFAULT_CLUSTER = "dayfly";

const NO_PEERS = { peers: [], other_clusters: [], heard_in_vain: {} };

export class Status {
  /**
   * @param {(nodes: Record<string, any>[], others: string[]) => void} onNodes called after each update with
   *   all nodes, this node first, and with the addresses of other clusters on this network
   */
  constructor(onNodes) {
    this.onNodes = onNodes;
    /** @type {(state: string, words: string) => void} */
    this.onConnection = () => {};
    this.node = null;
    this.nodes = []; // this node first, then by name
    this.heard = 0; // nodes that announce themselves and cannot be reached
    this.connected = false;
    this.isBehind = false;
    this.follows = true; // false if the page may not read, and so has no WebSocket
    this.refusals = 0; // failed WebSocket handshakes since a plain request last failed
    this.offsetMs = 0; // the node's clock minus the browser's
    this.offsetErrorMs = 0; // half the round trip of that measurement
    this.clocks = [];
    this.hurriedAt = -Infinity;
    this.names = new Map();
    this.checks = []; // of `/v1/status`
    this.totals = null; // of `/v1/topics`; those of `/v1/node` include hidden records
    setInterval(() => {
      // When the page opens on the cluster, even a hidden tab shows its state, in the title.
      if (!document.hidden || document.body.dataset.opens === "cluster") this.refresh();
    }, EVERY_MS);
    document.addEventListener("visibilitychange", () => document.hidden || this.refresh());
    document.addEventListener("dayfly-status", (event) => {
      this.checks = /** @type {CustomEvent} */ (event).detail.body?.checks ?? this.checks;
    });
  }

  /** Return "failed" or "late" if the check of this name has become so after this time, or an empty text. */
  troubleAfter(name, timeMs) {
    const check = this.checks.find((each) => each.name === name);
    const since = { failed: check?.last_report, late: check?.due_at }[check?.state];
    return since > timeMs ? check.state : "";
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

  /** A record has arrived, so the counts change. A stream of records doubles the requests at most. */
  recordArrived() {
    if (document.hidden || performance.now() - this.hurriedAt < EVERY_MS) return;
    this.hurriedAt = performance.now();
    setTimeout(() => this.refresh(), AFTER_RECORD_MS);
  }

  counted(totals) {
    this.totals = totals;
    this.#draw();
  }

  async refresh() {
    // A running request may have been answered too early to show what happened.
    this.refreshAgain = this.refreshing;
    if (this.refreshing) return;
    this.refreshing = true;
    try {
      const start = Date.now();
      const answer = await answerTo("/v1/node", { prefer: "health" });
      const node = await answer.json();
      const end = Date.now();
      this.#clock(node.wall_ms - (start + end) / 2, end - start);
      const {
        peers,
        other_clusters: others,
        heard_in_vain: heard,
        former_names: former = {},
      } = readsEverything() ? await ask("/v1/peers") : NO_PEERS;
      this.node = node;
      this.isBehind = node.ready && answer.headers.get("dayfly-health") === "behind";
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
    // One of the clocks was changed: measure again.
    if (Math.abs(offsetMs - this.offsetMs) > 1000) this.clocks = [];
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
      in_sync: node.ready && node.in_sync,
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

  /** Return the page's connection as a state, which selects the icon, and in words. */
  #describe() {
    if (this.refusals > 2) return ["lost", NO_WEBSOCKET];
    if (!this.node) return ["wait", "Connecting"];
    if (!this.connected) return ["lost", "No connection to this node. Trying again …"];
    if (readsEverything()) return replication(this.node, this.nodes);
    // A limited token is told nothing about the cluster.
    return this.node.ready ? ["up", "Connected to this node"] : ["wait", "Loading records from other nodes"];
  }

  #draw() {
    const node = this.node;
    const [state, words] = this.#describe();
    if ($("health").dataset.state !== state || $("health-words").textContent !== words) {
      $("health").dataset.state = state;
      $("health").querySelector("use").setAttribute("href", `#mark-${state}`);
      $("health-words").textContent = words;
    }
    put($("trouble"), words === NO_WEBSOCKET ? words : this.isBehind && this.connected ? BEHIND : "");
    this.onConnection(state, words);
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

/** Return a state and a sentence that say with how many nodes this one shares its records. Pure. */
function replication(node, nodes) {
  if (!node.ready) {
    return ["wait", node.peers_up ? "Loading records from other nodes" : "Looking for other nodes"];
  }
  if (node.members < 2) return ["up", "Connected to this node, which reaches no other"];
  if (!node.in_sync) return ["wait", "Comparing records with other nodes"];
  // This node compares records only with its peers, so it cannot vouch for the nodes behind them.
  const vias = nodes.filter(({ state, via }) => state === "member" && via).map(({ via }) => via);
  if (vias.length) {
    const through = new Set(vias).size === 1 ? vias[0] : "others";
    return ["up", `${CONNECTED}${node.members} nodes, ${vias.length} through ${through}`];
  }
  const silent = nodes.filter(({ state }) => state === "suspect").length;
  if (silent) return ["up", `${CONNECTED}${node.members} nodes, ${silent} silent`];
  if (nodes.some(({ state, in_sync: same }) => state === "up" && same === null))
    return ["up", `${CONNECTED}${node.members} nodes, comparing their records`];
  return ["up", `${CONNECTED}${node.members} nodes are in sync`];
}

/** Make the control characters in the texts of a peer visible. */
function shown(peer) {
  return Object.fromEntries(
    Object.entries(peer).map(([key, value]) => [key, typeof value === "string" ? visible(value) : value]),
  );
}
