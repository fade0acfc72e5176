// The login that all pages share. The node keeps it in a cookie that scripts cannot read.

import { visible } from "./format.js";
import { $, element } from "./dom.js";
import { askLogin } from "./login.js";

/** With this header a 401 has no Basic challenge, so the browser shows no dialog of its own. */
export const PAGE = { "x-requested-with": "dayfly" };

const RETRY_MS = 2000;
const TIMEOUT_MS = 5000;
/** How long a change may take. The node itself waits some seconds for the other nodes. */
const CHANGE_MS = 20_000;
/** A body adds the time that it needs on half of a link of 64 kbit/s. */
const BYTES_PER_MS = 4;
/** Asking renews the session. Browsers slow this down to once a minute in the background. */
const WATCH_MS = 5000;

const ENDED = {
  expired: "Your session has expired.",
  revoked: "Your session has ended: its token or password was revoked or replaced, or has expired.",
};

/** @type {any} The latest answer of `GET /v1/session`; null until `enter` has loaded it. */
export let session = null;

const listeners = [];
/** @type {?string} */
let shownRead = null;
let sending = 0;
let notice = "";
/** @type {Promise<unknown>} */
let asking = Promise.resolve();
/** @type {((prefixes: string[], why: string) => Promise<unknown>) | null} */
let tellOfLoss = null;
/** @type {Promise<unknown>} */
let toldOfLoss = Promise.resolve();

export const may = (right, id) => session[right].some((prefix) => id.startsWith(prefix));
export const readsEverything = () => session.kind !== "account" && may("read", "");
/** Put an id under the first prefix of a limited token, if it is outside of them. */
export const inReach = (id) => (may("post", id) ? id : (session.post[0] ?? "") + id);
export const prefixWords = (prefixes) =>
  prefixes
    .map((prefix) => (!prefix ? "everything" : visible(prefix.endsWith("/") ? prefix : `${prefix}*`)))
    .join(", ");

/**
 * Whether to show the controls of a right. Without a session they stay, and ask for a login when they are
 * used.
 */
export const offers = (right, id) =>
  !session.kind ||
  (session.kind !== "account" && (id === undefined ? session[right].length > 0 : may(right, id)));

/** Call `listener` now, and after each login and each end of a session. */
export function onSession(listener) {
  listeners.push(listener);
  listener();
}

/**
 * Call `listener` when the page loses the right to read some prefixes, except by its own Log out. The reload
 * waits for the promise that it returns.
 */
export function onReadLost(listener) {
  tellOfLoss = listener;
}

/** Resolves when the user has what the page needs, after a login if necessary. */
export async function enter(isEnough = () => session.read.length > 0) {
  while (!(await load())) await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
  if (!session.kind && !isEnough()) await logIn(notice, { required: true });
  shownRead = readKey();
  onSession(showControls);
  setInterval(checkSession, WATCH_MS);
}

/**
 * Ask whether the session still holds. If the right to read has changed, reload, so that nothing forbidden
 * stays.
 */
export async function checkSession() {
  if (sending || shownRead === null) return;
  if (!(await load())) return;
  await toldOfLoss;
  if (!sending && readKey() !== shownRead) location.reload();
}

/**
 * Send a request that changes records. If the node wants a login, ask the user and try again.
 *
 * Resolves to the answer and its JSON, or to null if the user cancels. Throws if the node is silent; a `signal`
 * replaces that time limit.
 * @param {(why: string) => void} onRefused called with the node's reason each time that it wants a login
 */
export async function send(path, { headers = {}, ...options }, onRefused) {
  sending += 1;
  try {
    for (;;) {
      const limitMs = CHANGE_MS + Math.ceil(new Blob([options.body ?? ""]).size / BYTES_PER_MS);
      const signal = options.signal ?? AbortSignal.timeout(limitMs);
      const answer = await fetch(path, { ...options, signal, headers: { ...headers, ...PAGE } });
      const receipt =
        answer.headers.get("content-type")?.includes("json") && options.method !== "HEAD"
          ? await answer.json()
          : {};
      if (answer.status !== 401) return { answer, receipt };
      onRefused(receipt.detail ?? "This needs a login.");
      await load();
      if (!(await logIn(notice))) return null;
    }
  } finally {
    sending -= 1;
  }
}

/** Resolves to false if the user cancels. */
export async function logIn(why = "", { required = false } = {}) {
  const options = { why, required, namedTokens: session.named_tokens, httpsUrl: session.https_url };
  const view = await askLogin(options, (fields) =>
    ask({
      method: "POST",
      body: JSON.stringify(fields),
      headers: { ...PAGE, "content-type": "application/json" },
    }),
  );
  if (view) accept(view);
  return Boolean(view);
}

/** One request at a time: a renewal that is answered late would bring the cookie back after a logout. */
function ask(options = {}) {
  const answer = asking.then(() =>
    fetch("/v1/session", { headers: PAGE, signal: AbortSignal.timeout(TIMEOUT_MS), ...options }),
  );
  asking = answer.catch(() => {});
  return answer;
}

async function load() {
  try {
    const answer = await ask();
    if (answer.ok) accept(await answer.json());
    return answer.ok;
  } catch {
    return false;
  }
}

function accept(view) {
  const isNew = JSON.stringify(view) !== JSON.stringify(session);
  const couldRead = session?.read ?? [];
  [session, notice] = [view, ENDED[view.ended] ?? ""];
  const lost = couldRead.filter((prefix) => session.kind === "account" || !may("read", prefix));
  if (lost.length && tellOfLoss) toldOfLoss = tellOfLoss(lost, notice);
  if (isNew) for (const listener of listeners) listener();
}

const readKey = () =>
  JSON.stringify([session.kind === "account", session.read, session.read.length ? "" : session.kind]);

async function logOut() {
  const answer = await ask({ method: "DELETE" }).catch(() => null);
  if (answer?.ok) {
    tellOfLoss = null;
    location.reload();
  } else $("session-words").textContent = "The node did not answer, so you are still logged in.";
}

function showControls() {
  const place = $("session");
  if (!place.hasChildNodes()) {
    const onclick = () => (session.kind ? logOut() : logIn(notice).then(checkSession));
    place.append(
      element("span", { id: "session-words", role: "status" }),
      element("button", { type: "button", className: "quiet", onclick }),
    );
  }
  const [words, button] = place.children;
  words.textContent = session.kind
    ? `Logged in${session.name ? ` as ${visible(session.name)}` : ""}`
    : notice;
  button.textContent = session.kind ? "Log out" : "Log in";
  place.hidden = !session.kind && !notice && may("read", "") && may("post", "");
}
