// Follow the session of the published console: sign out, and react to its expiry and to changed permissions.

import { call, get } from "../api.js";
import { h } from "../dom.js";
import { button, notice } from "../ui/components.js";
import { poll } from "../ui/poll.js";

const SIGN_IN_PAGE = "sign-in.html";
const RETURN_ROUTE = "cloudless-return-route";
const IDENTITY_POLL_MS = 5000;
let signedIn = false;
let leaving = false;
let warning = null;

export function isLeaving() {
  return leaving;
}

// Return the route that the user wanted to open before the sign-in.
export function takeReturnRoute() {
  const route = sessionStorage.getItem(RETURN_ROUTE);
  sessionStorage.removeItem(RETURN_ROUTE);
  return route?.startsWith("#/") ? route : "#/";
}

// Open the sign-in page. If that would discard typed text, offer to sign in with another tab instead.
export function requireSignIn() {
  if (leaving) return;
  if (!hasDraft()) {
    leaving = true;
    sessionStorage.setItem(RETURN_ROUTE, location.hash);
    location.replace(signedIn ? `${SIGN_IN_PAGE}#expired` : SIGN_IN_PAGE);
  } else if (!warning?.isConnected) {
    warning = notice("bad", "Your session has expired or was revoked. To keep what you typed, ",
      h("a", { href: new URL(SIGN_IN_PAGE, location.href), target: "_blank" }, "sign in with a new tab"), ".");
    (document.querySelector("dialog[open]") ?? document.getElementById("main")).prepend(warning);
  }
}

// Add the "Sign out" button, and reload the page when the user or the user's permissions change.
export function followSession(identity) {
  const summarize = ({ name, role, namespaces }) => JSON.stringify([name, role, namespaces]);
  signedIn = true;
  document.getElementById("who").after(button("Sign out", signOut, { kind: "plain" }));
  poll((signal) => get("/v1/whoami", {}, { signal }), {
    everyMs: IDENTITY_POLL_MS,
    onData: (current) => {
      warning?.remove();
      if (summarize(current) !== summarize(identity) && !hasDraft()) location.reload();
    },
    onError: () => {}, // the status bar reports connection errors
  });
}

function hasDraft() {
  const inputs = document.querySelectorAll("dialog[open] input, textarea");
  return [...inputs].some((input) => input.value && !input.readOnly);
}

async function signOut() {
  leaving = true;
  try {
    await call("POST", "/auth/sign-out");
    location.replace(`${SIGN_IN_PAGE}#signed-out`);
  } catch (error) {
    leaving = false;
    const { describe, showInfo } = await import("../dialog.js");
    showInfo("You may still be signed in", h("p", {}, describe(error)));
  }
}
