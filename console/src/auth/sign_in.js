// The sign-in page. The URL fragment contains either the token of a one-time link or the response of the OIDC provider.
// A link is used only when the user presses the button, so a link preview that runs scripts does not consume it.

import { call, get, newKey } from "../api.js";
import { fill, h } from "../dom.js";
import * as theme from "../theme.js";
import { button, notice } from "../ui/components.js";
import { takeReturnRoute } from "./session.js";

const content = document.getElementById("content");

function show(...children) {
  fill(content, ...children);
  content.querySelector("button")?.focus();
}

function describeFailure(error) {
  const toSentence = (text) => h("p", {}, `${text[0].toUpperCase()}${text.slice(1)}.`);
  const lines = error.status ? [error.message, error.hint] : ["the cluster did not respond", "try again"];
  return notice("bad", lines.filter(Boolean).map(toSentence));
}

function buildAction(text, run) {
  const control = button(text, async () => {
    control.disabled = true;
    try {
      await run();
    } catch (error) {
      content.querySelector(".notice")?.remove();
      content.prepend(describeFailure(error));
      control.disabled = false;
      control.focus();
    }
  }, { kind: "primary" });
  return control;
}

function openConsole() {
  location.replace(`./${takeReturnRoute()}`);
}

async function showMethods(message) {
  const { oidcHost } = await get("/auth/methods");
  const startOidc = async () => {
    const { url } = await call("POST", "/auth/oidc/start");
    location.assign(url);
  };
  show(message, oidcHost ? buildAction(`Continue with ${oidcHost}`, startOidc) : null,
    h("p", { class: "dim" }, `${oidcHost ? "You can also" : "To sign in,"} open a one-time link from an admin.`));
}

async function showLink(token) {
  const request = { body: { token }, headers: { "Idempotency-Key": newKey() } };
  const { user } = await call("POST", "/auth/link/preview", request);
  show(h("p", {}, "This link signs you in as ", h("strong", {}, user), ". You can use it only once."),
    buildAction("Sign in", () => call("POST", "/auth/link", request).then(openConsole)));
}

async function finishOidc(body) {
  history.replaceState(null, "", location.pathname);
  const { waitingAccountId } = await call("POST", "/auth/oidc/finish", { body });
  if (!waitingAccountId) return openConsole();
  return showMethods(notice("odd",
    h("p", {}, "Your account has no role yet. Send this account ID to an admin, and continue when you have a role."),
    h("code", {}, waitingAccountId)));
}

function showStep(parameters) {
  if (parameters.token) return showLink(parameters.token);
  if (parameters.state) return finishOidc(parameters);
  if ("expired" in parameters) return showMethods(notice("odd", "Your session has expired or was revoked."));
  return showMethods("signed-out" in parameters ? notice("good", "You have signed out.") : null);
}

async function start() {
  try {
    await showStep(Object.fromEntries(new URLSearchParams(location.hash.slice(1)))).catch((error) => {
      if (error.status !== 401) throw error;
      return showMethods(describeFailure(error));
    });
  } catch (error) {
    show(describeFailure(error), buildAction("Try again", start));
  }
}

theme.init(document.getElementById("theme"));
addEventListener("hashchange", start);
addEventListener("pageshow", (event) => event.persisted && start());
start();
