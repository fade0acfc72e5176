// Follows new records over a WebSocket to the node of this page. After an interruption it continues from the
// last cursor.
// If the node has restarted, no cursor is valid any more. The listener is then told to begin again.

const BATCH = 250;
const RETRY_MS = { first: 250, last: 5000 };
const PING_MS = 10_000;
/**
 * If a message is not answered for this long, close the connection. A node that has vanished cannot close it.
 * Silence alone proves nothing, because a tab in the background may send its pings minutes late.
 */
const ANSWER_MS = 15_000;

export class Connection {
  /**
   * @param {{records: Function, notice: Function, subscribed: (again: boolean) => void, up: Function,
   * down: (refused: boolean) => void}}
   * listener `subscribed` is called with true if records are missing between the last one and the next,
   * and `down` with true if the WebSocket did not even open
   */
  constructor(listener) {
    this.listener = listener;
    this.since = "now"; // the last cursor, once there is one
    this.number = 0; // part of each subscription's name, to recognise late messages for an old subscription
    this.retries = 0;
    this.opened = false; // whether the latest attempt got through its handshake
    this.socket = null;
    this.heardAt = -Infinity;
    setInterval(() => this.#ping(), PING_MS);
    addEventListener("online", () => this.socket ?? this.#connect());
    this.#connect();
  }

  #feed() {
    return `live-${this.number}`;
  }

  #connect() {
    clearTimeout(this.timer);
    const scheme = location.protocol === "https:" ? "wss" : "ws";
    const socket = (this.socket = new WebSocket(`${scheme}://${location.host}/v1/ws`));
    this.#expectAnswer();
    this.opened = false;
    socket.onopen = () => {
      this.opened = true;
      this.#subscribe();
    };
    socket.onmessage = ({ data }) => {
      this.heardAt = performance.now();
      this.#receive(JSON.parse(data));
    };
    socket.onclose = () => {
      if (this.socket === socket) this.#lost();
    };
  }

  #subscribe() {
    this.number += 1;
    this.#send({ op: "subscribe", ref: this.#feed(), feed: this.#feed(), since: this.since, batch: BATCH });
  }

  #send(message) {
    this.socket?.send(JSON.stringify(message));
  }

  #receive(message) {
    // Too many clients follow the node; try again later.
    if (message.event === "error" && message.ref === this.#feed()) this.socket?.close();
    if (message.feed !== this.#feed()) return;
    if (message.event === "subscribed") {
      if (message.reset) {
        this.#send({ op: "unsubscribe", feed: this.#feed() }); // the node would send all its records
        this.since = "now";
        this.#subscribe();
        return;
      }
      this.retries = 0;
      this.listener.up();
      this.listener.subscribed(this.since === "now");
    } else if (message.event === "records") {
      this.listener.records(message.records);
    } else if (message.event === "record") {
      this.listener.records([message]);
    } else {
      this.listener.notice(message);
    }
    if (message.cursor) this.since = message.cursor;
  }

  #lost() {
    this.socket = null;
    const most = Math.min(RETRY_MS.last, RETRY_MS.first * 2 ** this.retries);
    this.retries += 1;
    this.listener.down(!this.opened);
    this.timer = setTimeout(() => this.#connect(), most * (0.5 + Math.random() / 2));
  }

  #ping() {
    if (this.socket?.readyState !== WebSocket.OPEN) return;
    this.#send({ op: "ping" });
    this.#expectAnswer();
  }

  /** Close the WebSocket if nothing arrives within `ANSWER_MS`. */
  #expectAnswer() {
    const [socket, askedAt] = [this.socket, performance.now()];
    setTimeout(() => {
      if (this.socket !== socket || this.heardAt >= askedAt) return;
      this.#lost();
      socket?.close();
    }, ANSWER_MS);
  }
}
