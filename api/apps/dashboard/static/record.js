// The dialog that a record's link opens. It shows that record whole, or says why the node does not serve it.

import { LARGE_TIMEOUT_MS, askAbout } from "./ask.js";
import { addDialog, keepLoading } from "./dialog.js";
import { element } from "./dom.js";
import { visible } from "./format.js";
import { put } from "./list.js";
import { RowView } from "./row.js";

/** @param {{now: () => number, nameOf: (source: string) => string}} node */
export function start(node) {
  addDialog("record", "record", (id, closed) => {
    const state = element("p", { className: "state muted", role: "status" }, "Loading …");
    const list = element("ol", { className: "plain" });
    /** @type {?RowView} */
    let row = null;
    // The record may expire or be retracted while the dialog is open. If it is unchanged, the node sends no text.
    keepLoading(async () => {
      const { body, trouble } = await askAbout("records", id, {}, LARGE_TIMEOUT_MS);
      state.className = "state warning";
      put(state, visible(trouble));
      if (body?.digest !== row?.record.digest) {
        row = body && openRow(body, node);
        list.replaceChildren(...(row ? [row.element] : []));
      }
      row?.tick(node.now(), 0);
    }, closed);
    return [state, list];
  });
}

function openRow(record, node) {
  const entry = { record: { attributes: {}, ...record, whole: true }, ageMs: null };
  const row = new RowView(entry, node, "auto", null);
  row.open = true;
  row.show("auto");
  return row;
}
