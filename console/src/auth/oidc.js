// The settings tab for single sign-on through an OpenID Connect (OIDC) provider.

import { get } from "../api.js";
import { h } from "../dom.js";
import { badge, button, panel } from "../ui/components.js";
import { live } from "../ui/live.js";
import { askToSend } from "./forms.js";

const PATH = "/v1/console/oidc";
const TITLE = "Single sign-on";

function configure({ issuer, clientId, hasClientSecret, redirectUri, revision }, onDone) {
  askToSend({
    title: "Configure single sign-on", verb: "Save", revision, onDone,
    text: [
      redirectUri && `At your provider, register a web application with the redirect URI ${redirectUri}`,
      issuer && "If you change the issuer, its users are signed out, and you must assign their new accounts.",
    ].filter(Boolean),
    fields: [
      { name: "issuer", label: "Issuer URL", type: "url", value: issuer, placeholder: "https://id.example.com" },
      { name: "clientId", label: "Client ID", value: clientId },
      {
        name: "clientSecret", label: "Client secret", type: "password", required: Boolean(hasClientSecret),
        hint: hasClientSecret ? "Enter the current secret or a new secret." : "Leave it empty for a public client.",
      },
    ],
    request: (values) => ["PUT", PATH, values],
  });
}

function disable({ issuer, revision }, onDone) {
  askToSend({
    title: "Disable single sign-on?", verb: "Disable", danger: true, revision, onDone,
    text: [
      `Everyone who signed in through ${issuer} is signed out, which may include you. The client secret is deleted.`,
      "Users keep their roles, and can still sign in with one-time links.",
    ],
    request: () => ["DELETE", PATH],
  });
}

function renderFacts({ issuer, clientId, hasClientSecret, redirectUri }) {
  const facts = [
    ["Status", issuer ? badge("configured", "good") : badge("disabled", "idle")],
    ["Issuer", issuer],
    ["Client ID", clientId],
    ["Client secret", issuer && (hasClientSecret ? "Stored. To test the client ID and secret, sign in from a private window." : "None")],
    ["Redirect URI", redirectUri || "Publish the console to get a redirect URI."],
  ].filter(([, value]) => value);
  return h("dl", { class: "facts" }, facts.map(([name, value]) => h("div", {}, h("dt", {}, name), h("dd", {}, value))));
}

export function oidcTab() {
  let provider = {};
  const description = "Users can sign in through an OpenID Connect provider. They have no role until you grant one.";
  const settings = live((signal) => get(PATH, {}, { signal }), (loaded) => {
    provider = loaded;
    const actions = [
      button("Configure", () => configure(provider, settings.refresh), { kind: "primary" }),
      provider.issuer && button("Disable", () => disable(provider, settings.refresh)),
    ];
    return panel({ title: TITLE, description, actions }, h("div", { class: "card" }, renderFacts(provider)));
  });
  return { title: TITLE, element: settings.element, end: settings.end };
}
