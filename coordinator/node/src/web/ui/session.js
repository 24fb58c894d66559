// Sign-in and sign-out.

/** @import { Caller } from "./protocol.js" */

import { token } from "./api.js";
import { h } from "./dom.js";
import { restart } from "./updates.js";
import { button } from "./widgets.js";

/** @param {string} error Why the last token was rejected. */
export function signInForm(error) {
  const title = h("h1", {}, "Sign in");
  if (location.protocol !== "https:") {
    const href = location.href.replace(/^http:/, "https:");
    return h(
      "div.card.stack",
      { id: "sign-in" },
      title,
      h("p", {}, "This cluster requires an encrypted connection. Continue at ", h("a", { href }, href)),
    );
  }

  return h(
    "form.card.stack",
    { id: "sign-in", onsubmit: signIn },
    title,
    h(
      "label",
      {},
      "Access token",
      h("input", {
        name: "token",
        type: "password",
        required: true,
        autofocus: true,
        pattern: "[ -~]+",
        autocomplete: "current-password",
      }),
    ),
    error && h("p.error", { role: "alert" }, `Sign-in failed: ${error}`),
    h("button.primary", {}, "Sign in"),
    h(
      "p.muted",
      {},
      "An administrator creates a token with ",
      h("code", {}, "tenure certs token"),
      ". It is kept until you sign out or close this tab.",
    ),
  );
}

/** @param {Caller} caller */
export function account({ name, role }) {
  if (!name) return h("span.muted.optional", {}, "Authentication is off");

  // A client certificate belongs to the browser, so the page cannot sign it out.
  return [
    h("span", { id: "account" }, name, h("span.tag", {}, role)),
    token.get() !== null && button("Sign out", signOut),
  ];
}

/** @param {Event} event */
function signIn(event) {
  event.preventDefault();
  const form = /** @type {HTMLFormElement} */ (event.target);
  token.set(String(new FormData(form).get("token")).trim());
  form.reset();
  restart();
}

function signOut() {
  token.clear();
  restart();
}
