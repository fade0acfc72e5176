// When the node of this page is gone, say so and link to the others.
//
// The links come from the node's last list of peers, which has only the URLs that this client can use. The
// page cannot try them: its security policy allows no request to another origin, and a self-signed
// certificate would fail one anyway.

import { addressOf, currentView } from "./address.js";
import { visible } from "./format.js";
import { $, element } from "./dom.js";
import { readsEverything } from "./session.js";

const LISTED_MAX = 8;

/** Hosts that lead to the browser's own machine, as `URL` writes them. */
const OWN_MACHINE = /^((127|0)(\.\d+){3}|(.*\.)?localhost\.?|\[::(1|ffff:(7f..|0):\w+)?\])$/;

/** @param {import("./status.js").Status} status */
export function start(status) {
  const place = $("elsewhere");
  place.role = "alert";
  let others = [];
  document.addEventListener("dayfly-status", (event) => {
    // A peer that is down has no URL, and may be back when it is needed.
    const before = new Map(others.map(({ name, url }) => [name, url]));
    others = status.nodes
      .slice(1)
      .filter(({ id }) => id)
      .map(({ name, http, state }) => {
        const isDown = state === "lost" || state === "stopped";
        return { name, isDown, url: usable(http) ?? (isDown ? before.get(name) : null) };
      });
    const { body, refusal } = /** @type {CustomEvent} */ (event).detail;
    if (body || refusal) place.replaceChildren();
    else if (!place.hasChildNodes()) place.append(notice(status.nodes[0]?.name ?? location.host, others));
  });
}

/** A peer chooses its own URL, so it may be anything. */
function usable(text) {
  try {
    const url = new URL(text);
    const isMisleading =
      url.username ||
      url.password ||
      (OWN_MACHINE.test(url.hostname) && !OWN_MACHINE.test(location.hostname));
    return /^https?:$/.test(url.protocol) && !isMisleading && url.origin !== location.origin ? url : null;
  } catch {
    return null;
  }
}

function notice(name, others) {
  const linked = others
    .filter(({ url }) => url)
    .sort((a, b) => a.isDown - b.isDown)
    .slice(0, LISTED_MAX);
  const unlinked = others.filter(({ url, isDown }) => !url && !isDown).slice(0, LISTED_MAX);
  const hints = [];
  if (linked.length)
    hints.push(
      `Another node may ask you to log in${linked.some(({ url }) => url.protocol === "https:") ? ", and the browser may warn of its certificate" : ""}.`,
    );
  if (unlinked.length)
    hints.push(
      "No address for this browser is known of ",
      ...unlinked.flatMap((node) => [", ", element("bdi", {}, node.name)]).slice(1),
      ".",
    );
  if (linked.length && unlinked.length) hints.splice(1, 0, " ");
  if (!readsEverything())
    hints.push("This login may not list the other nodes. If you know the address of one, open it.");
  return element(
    "div",
    { className: "panel" },
    element("h2", {}, element("bdi", {}, visible(name)), " does not answer"),
    element(
      "p",
      {},
      "It is down, or this device cannot reach it. What you see may be out of date. The page keeps trying.",
    ),
    element("ul", { hidden: !linked.length }, ...linked.map(link)),
    element("p", { className: "muted", hidden: !hints.length }, ...hints),
  );
}

/** The host is shown, so that a name cannot disguise where its link leads. */
function link({ name, url, isDown }) {
  const href = url.origin + addressOf(currentView());
  const where = element("span", { className: "muted" }, `${url.host}${isDown ? ", was down" : ""}`);
  return element(
    "li",
    {},
    element("a", { href }, element("strong", {}, "Open ", element("bdi", {}, name)), " ", where),
  );
}
