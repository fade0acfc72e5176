// Says who may read and post, and hides what the session may not use.

import { $ } from "./dom.js";
import { visible } from "./format.js";
import { offers, prefixWords, readsEverything, session } from "./session.js";

export function showPanels() {
  const isAccount = session.kind === "account";
  $("account").hidden = !isAccount;
  $("line").hidden = $("cluster").hidden = isAccount;
  if (isAccount) $("subtitle").textContent = "";
  $("posting").hidden = $("files").hidden = !offers("post");
  // Without the records, the form is all that the page is for.
  $("post-open").hidden = !session.read.length;
  if (!session.read.length) $("post-open").ariaExpanded = "true";
  $("cluster-nodes").hidden = $("cluster-switch").hidden = $("facts").hidden = !readsEverything();
  $("cluster-title").textContent = readsEverything() ? "Cluster" : "Node";
  const skipLink = /** @type {HTMLElement} */ (document.querySelector(".skip"));
  $("feed").hidden = $("topics").hidden = skipLink.hidden = isAccount || !session.read.length;
  const rights = [
    ["read", "read"],
    ["post", "post"],
    ["retract", "retract"],
  ].filter(([right]) => session[right].length);
  $("access-own").textContent = session.kind
    ? `You may ${rights.map(([right, verb]) => `${verb} ${prefixWords(session[right])}`).join("; ") || "do nothing"}.`
    : "";
}

/** Show who may read and post. `access` is that of `/v1/node`. */
export function showAccess(access) {
  if (!access) return;
  const [node, peers] = accessWords(access);
  [$("access-node").textContent, $("access-peers").textContent, $("access").hidden] = [node, peers, false];
  // An open cluster is a choice. An open node in a closed cluster undoes the protection.
  $("access-peers").classList.toggle(
    "warning",
    access.writing === "protected" || access.reading === "protected",
  );
  const exposed = access.writing === "protected" && access.open_peers?.length ? peers : "";
  if ($("exposed").textContent !== exposed) $("exposed").textContent = exposed;
}

/** Return a sentence about this node, and a warning about the others. Pure. */
export function accessWords({
  reading,
  writing,
  open_peers: open = [],
  unknown_peers: unknown = [],
  anonymous = {},
}) {
  const node = {
    "open open": "Anybody who reaches this node may read and post.",
    "open protected": "Anybody who reaches this node may read. Posting needs a token or password.",
    "protected open": "Anybody who reaches this node may post. Reading needs a token.",
    "protected protected": "Reading and posting need a token on this node.",
  }[`${reading} ${writing}`];
  const names = (list) => list.map(visible).join(", ");
  const warnings = [
    open.length && `Open without a token: ${names(open)}.`,
    unknown.length && `Not known to be closed: ${names(unknown)}.`,
  ];
  const shared = Object.entries(anonymous).filter(([, prefixes]) => prefixes.length);
  const except = shared.map(([right, prefixes]) => ` Anybody may ${right} ${names(prefixes)}.`).join("");
  return [(node ?? "") + except, warnings.filter(Boolean).join(" ")];
}
