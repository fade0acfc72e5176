// The login dialog. It is built here because three pages need it.

import { element } from "./dom.js";
import { sentence } from "./job.js";

/** Lines break only between these parts. */
const COMMAND = ["dayfly token add browser", "--read '*'", "--post '*'", "--retract '*'", "--encode"];

/** @type {?Promise<any>} */
let pending = null;

/**
 * Ask until the node accepts the login. Resolves to the session, or to null if the user cancels.
 * @param {{why: string, required: boolean, namedTokens: boolean, httpsUrl: string}} options `required`: the
 *   page is of no use without a login. `httpsUrl`: where this node serves HTTPS, if this page is plain.
 * @param {(fields: Record<string, any>) => Promise<Response>} submit
 */
export function askLogin(options, submit) {
  pending ??= new Promise((resolve) => show(options, submit, resolve)).finally(() => (pending = null));
  return pending;
}

function show({ why, required, namedTokens, httpsUrl }, submit, resolve) {
  const muted = (text) => element("span", { className: "muted" }, text);
  const words = element("p", { id: "sign-in-why", role: "alert" }, why);
  const secret = element("input", {
    id: "sign-in-secret",
    type: "password",
    autocomplete: "current-password",
    required: true,
    autofocus: true,
  });
  const user = element("input", {
    id: "sign-in-user",
    type: "text",
    autocomplete: "username",
    autocapitalize: "none",
    spellcheck: false,
  });
  const remember = element("input", { id: "sign-in-remember", type: "checkbox" });
  const cancel = element(
    "button",
    { type: "button", className: "quiet", hidden: required, onclick: () => dialog.close() },
    "Cancel",
  );
  const buttons = element("div", { className: "line" }, cancel);
  const fields = [
    element("label", { htmlFor: user.id }, "User ", muted("leave empty for a token")),
    user,
    element("label", { htmlFor: secret.id }, "Token or password"),
    secret,
    element("label", { className: "remember" }, remember, "Remember this device for 30 days"),
  ];
  const askForSecret = () => {
    buttons.before(...fields);
    buttons.append(element("button", { className: "strong" }, "Log in"));
    buttons.after(element("div", { id: "sign-in-help", className: "muted" }, ...help(namedTokens)));
    secret.focus();
  };
  const form = element(
    "form",
    {},
    // The node tells its name only to those who may use it. Whoever sees this dialog knows the address
    // already.
    element(
      required ? "h1" : "h2",
      { id: "sign-in-title" },
      "Log in to Dayfly ",
      muted(`at ${location.host}`),
    ),
    words,
    buttons,
  );
  // A page from the browser's own machine counts as secure.
  if (httpsUrl && !isSecureContext) buttons.before(offerHttps(httpsUrl, askForSecret));
  else askForSecret();
  const dialog = element("dialog", { id: "sign-in" }, form);
  dialog.setAttribute("aria-labelledby", "sign-in-title");
  const { title } = document;
  let [view, busy] = [null, false];
  form.addEventListener("submit", async (event) => {
    event.preventDefault();
    if (busy) return;
    [busy, words.textContent] = [true, ""];
    try {
      const answer = await submit({ user: user.value, secret: secret.value, remember: remember.checked });
      const body = await answer.json();
      if (answer.ok) {
        view = body;
        dialog.close();
      } else {
        words.textContent = sentence(body.detail);
        secret.select();
      }
    } catch {
      words.textContent = "The node did not answer. Try again.";
    }
    busy = false;
  });
  dialog.addEventListener("close", () => {
    if (required && !view) return dialog.showModal(); // Escape cannot be prevented reliably
    dialog.remove();
    if (required) document.title = title;
    document.body.classList.remove("locked");
    resolve(view);
  });
  document.body.classList.toggle("locked", required);
  if (required) document.title = `Log in · ${title}`; // a tab in the background gets no more alerts
  document.body.append(dialog);
  dialog.showModal();
}

/** Return the step before the fields, which a password manager could fill. `onDeclined` replaces it. */
function offerHttps(httpsUrl, onDeclined) {
  const href = httpsUrl + location.pathname + location.search + location.hash;
  const decline = () => {
    offer.remove();
    onDeclined();
  };
  const offer = element(
    "div",
    { id: "sign-in-https" },
    element(
      "p",
      {},
      "This page is not encrypted, so others on the network could read your token or password.",
    ),
    element("a", { href, autofocus: true }, "Continue over HTTPS"),
    element("p", { className: "muted" }, "The browser warns until it trusts the node's certificate."),
    element("button", { type: "button", className: "quiet", onclick: decline }, "Log in without encryption"),
  );
  return offer;
}

function help(namedTokens) {
  const lines = namedTokens
    ? [
        element("p", {}, "No token yet? Run this on the node's machine, and paste what it prints:"),
        element("code", {}, ...COMMAND.flatMap((part) => [" ", element("span", {}, part)]).slice(1)),
      ]
    : [
        element(
          "p",
          {},
          "Use the token or password that this node was started with. After ",
          element("code", {}, "dayfly init"),
          ", you can make more with ",
          element("code", {}, "dayfly token add"),
          ".",
        ),
      ];
  if (!isSecureContext)
    lines.push(
      element(
        "p",
        { className: "warning" },
        "This page is not encrypted: others on the network can read what you send.",
      ),
    );
  return lines;
}
