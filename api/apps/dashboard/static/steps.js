// The panel of first steps: the two routes, and the commands that set up monitoring.

import { $, element } from "./dom.js";
import { shellWord } from "./format.js";
import { opensOnCluster } from "./layout.js";
import { put } from "./list.js";
import { curlLogin } from "./post.js";
import { readsEverything } from "./session.js";

const MD5_OF_HELLO = "5d41402abc4b2a76b9719d911017c592";

export class Steps {
  constructor() {
    this.status = null;
    this.hasRecords = true;
    // A line that is run as it stands must not send alarms to a topic that others read.
    $("step-topic").textContent =
      `dayfly-${Array.from(crypto.getRandomValues(new Uint8Array(10)), (byte) => byte.toString(16).padStart(2, "0")).join("")}`;
    document.addEventListener("dayfly-status", (event) => {
      this.status = /** @type {CustomEvent} */ (event).detail.body;
      this.#offer();
    });
  }

  counted(records) {
    this.hasRecords = records > 0;
    this.#offer();
  }

  /** Write the lines of the two routes. `node` is the answer of `/v1/node`. */
  show(node, nodes) {
    const curl = (right) => (node.access?.[right] === "protected" ? `curl${curlLogin()}` : "curl");
    const takesMd5 = node.rules.includes("md5");
    const signature = takesMd5 ? MD5_OF_HELLO : "SIGNATURE";
    put(
      $("step-signature"),
      takesMd5 ? "The signature is the MD5 of the text." : "The signature needs this cluster's signing key.",
    );
    write($("step-post-line"), [
      `${curl("writing")} `,
      `${shellWord(`${location.origin}/postNewData`)} `,
      `-d '{"id":"a","raw":"hello",`,
      '"signature":',
      `"${signature}"}'`,
    ]);
    // Only on the host of this page is another node's address sure to work for the reader.
    const host = `${location.protocol}//${location.hostname}:`;
    const other = nodes.findLast(({ state, http }) => state === "up" && http.replace(/\d+$/, "") === host);
    put($("step-list-title"), other ? `List on ${other.name}` : "List on any node");
    write($("step-list-line"), [
      `${curl("reading")} -X POST `,
      shellWord(`${other?.http ?? location.origin}/listAllRecentData`),
    ]);
  }

  #offer() {
    const status = this.status;
    $("steps").hidden = !status || status.checks.length > 0 || !readsEverything();
    if ($("steps").hidden) return;
    // Who has added a destination is setting up monitoring.
    const isMonitoring = !opensOnCluster(status);
    $("steps").hidden = isMonitoring && this.hasRecords;
    if ($("steps-routes").hidden !== isMonitoring) $("steps-monitoring").open = isMonitoring;
    $("steps-routes").hidden = isMonitoring;
    $("step-destination").hidden = isMonitoring;
    $("step-machine").hidden = status.machines.length > 1;
  }
}

/** Show a command whose lines break between its pieces, where they fit. */
function write(code, pieces) {
  if (code.textContent !== pieces.join(""))
    code.replaceChildren(...pieces.map((piece) => element("span", {}, piece)));
}
