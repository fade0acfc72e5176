// The dialog "Connect a phone". The node supplies the instructions and the modules of the QR codes.

import { element } from "./dom.js";
import { PAGE, checkSession } from "./session.js";

const SVG = "http://www.w3.org/2000/svg";
const TIMEOUT_MS = 5000;
const TYPING_PAUSE_MS = 250;

export function offerPhone(button) {
  button.addEventListener("click", open);
}

function open() {
  const topic = element("input", {
    id: "phone-topic",
    type: "text",
    autocapitalize: "none",
    autocomplete: "off",
    spellcheck: false,
  });
  const field = element("label", {}, "Topic", topic);
  const problem = element("p", { id: "phone-problem", className: "warning", role: "status" });
  const body = element("div", { id: "phone-body" });
  const close = element(
    "button",
    { type: "button", className: "quiet", onclick: () => dialog.close() },
    "Close",
  );
  const head = element(
    "div",
    { className: "line" },
    element("h2", { id: "phone-title" }, "Connect a phone"),
    close,
  );
  const dialog = element("dialog", { id: "phone" }, head, field, problem, body);
  dialog.setAttribute("aria-labelledby", "phone-title");
  topic.setAttribute("aria-describedby", problem.id);
  let [latest, timer] = [0, 0];

  async function refresh() {
    const [turn, name] = [++latest, topic.value.trim()];
    const view = await load(name);
    if (turn !== latest) return;
    problem.textContent = view.detail ?? "";
    if (view.detail) return;
    topic.placeholder = view.topic;
    field.hidden = !view.server;
    const codes = element("div", { className: "codes" }, ...view.codes.map(figure));
    body.replaceChildren(codes, element("dl", {}, ...view.steps.flatMap(step)));
  }

  topic.addEventListener("input", () => {
    latest++;
    body.replaceChildren(); // or somebody scans the code of the previous topic
    clearTimeout(timer);
    timer = setTimeout(refresh, TYPING_PAUSE_MS);
  });
  dialog.addEventListener("close", () => dialog.remove());
  document.body.append(dialog);
  dialog.showModal();
  refresh();
}

/** Resolves to the node's view, or to an object whose `detail` says what went wrong. */
async function load(topic) {
  try {
    const query = topic ? `?${new URLSearchParams({ topic })}` : "";
    const answer = await fetch(`/v1/phone${query}`, {
      headers: PAGE,
      signal: AbortSignal.timeout(TIMEOUT_MS),
    });
    if (answer.status === 401) checkSession();
    const body = await answer.json();
    return answer.ok ? body : { detail: body.detail ?? `The node answered ${answer.status}.` };
  } catch {
    return { detail: "The node does not answer." };
  }
}

function step({ title, text, literal }) {
  const more = literal ? [element("code", {}, literal)] : [];
  return [element("dt", {}, title), element("dd", {}, text, ...more)];
}

function figure({ title, url, rows }) {
  const [svg, path] = ["svg", "path"].map((name) => document.createElementNS(SVG, name));
  const runs = rows.flatMap((row, y) =>
    [...row.matchAll(/1+/g)].map((run) => `M${run.index} ${y}h${run[0].length}v1H${run.index}z`),
  );
  path.setAttribute("d", runs.join(""));
  svg.setAttribute("viewBox", `0 0 ${rows.length} ${rows.length}`);
  svg.setAttribute("role", "img");
  svg.setAttribute("aria-label", `QR code: ${title}`);
  svg.append(path);
  // The link is for a phone that shows this page, and so cannot scan it.
  return element(
    "figure",
    {},
    svg,
    element("figcaption", {}, element("strong", {}, title), element("a", { href: url }, url)),
  );
}
