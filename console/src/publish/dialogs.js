// The dialogs that publish, move and unpublish the console. `status` is the status that the user was looking at.

import { call, get, newKey } from "../api.js";
import { ask, showInfo } from "../dialog.js";
import { h } from "../dom.js";
import { errorState } from "../ui/components.js";
import { field, readFields } from "../ui/fields.js";

export const ADDRESS_PATH = "/v1/console/address";
export const ISSUERS = { ACME: "the ACME server", INTERNAL: "the cluster's internal CA", OWN: "your upload" };

const CUSTOM = "ROUTE_TLS_OWN";
const TLS_OPTIONS = [
  ["ROUTE_TLS_AUTO", "Automatic (ACME for a public name)"],
  ["ROUTE_TLS_INTERNAL", "The cluster's internal CA"],
  [CUSTOM, "A custom certificate"],
];

export function askAddress(status, onDone) {
  const { host = "", port = 0, tls = "ROUTE_TLS_AUTO" } = status.console ?? {};
  const address = field({
    name: "host",
    label: "Host name",
    value: Number(port) ? `${host}:${port}` : host,
    placeholder: "console.example.com",
  });
  const issuer = field({ name: "tls", label: "Certificate", type: "select", options: TLS_OPTIONS, value: tls });
  const pem = field({
    name: "certificate",
    label: "Chain and private key (PEM)",
    type: "textarea",
    required: false,
    hint: tls === CUSTOM ? "Leave this empty to keep the current certificate." : "",
  });
  const showPem = () => { pem.element.hidden = issuer.read() !== CUSTOM; };
  issuer.input.addEventListener("change", showPem);
  showPem();
  ask({
    title: host ? "Change the console's address" : "Publish the console",
    content: [address.element, issuer.element, pem.element],
    verb: "Review changes",
    run: async () => {
      const tlsFields = readFields(pem.element.hidden ? [issuer] : [issuer, pem]);
      const body = { host: address.read().trim(), ...tlsFields, ifPrivate: !host };
      const plan = await call("PUT", ADDRESS_PATH, { headers: buildHeaders(status), body: { ...body, dryRun: true } });
      if (plan.changed) confirmPlan(status, body, plan, onDone);
      else showInfo("Nothing to change", h("p", {}, "The console is already published with these settings."));
    },
  });
  address.input.focus();
}

function confirmPlan(status, body, plan, onDone) {
  const headers = buildHeaders(status);
  ask({
    title: `Publish the console at ${plan.host}?`,
    text: describePlan(status, plan),
    fields: plan.replacedHost ? [confirmHost(plan.replacedHost)] : [],
    verb: "Publish",
    danger: Boolean(plan.replacedHost),
    run: async () => {
      await call("PUT", ADDRESS_PATH, { headers, body });
      if (plan.replacedHost && isCurrentPage(status)) {
        showInfo("The console has moved", h("p", {}, `Your session has ended. Sign in again at ${plan.host}.`));
      } else {
        onDone();
      }
    },
  });
}

function describePlan(status, { host, replacedHost, certificateSource, addresses = [] }) {
  return [
    `Anyone who can reach ${host} can open the sign-in page. No service can use this host name.`,
    `The certificate comes from ${ISSUERS[certificateSource]}. Only coordinator hosts receive its key.`,
    addresses.length
      ? `The DNS records of ${host} must lead to these hosts: ${addresses.join(", ")}.`
      : "No coordinator host runs an agent. The console is not served until you install one.",
    replacedHost && `${replacedHost} stops working, and all sessions and sign-in links end.`,
    replacedHost && "If you use single sign-on, register the new redirect URL with your provider first.",
    replacedHost && isCurrentPage(status) && "Without single sign-on, you need a link from the CLI to sign in again.",
  ].filter(Boolean);
}

export function askUnpublish(status, onDone) {
  const headers = buildHeaders(status);
  ask({
    title: "Unpublish the console?",
    text: [
      `${status.url} stops working, and its certificate is deleted.`,
      "All sessions, their terminals and all sign-in links end. Users keep their roles.",
      isCurrentPage(status) && "This includes your own session. Only an admin with the CLI can publish it again.",
    ].filter(Boolean),
    fields: [confirmHost(status.console.host)],
    verb: "Unpublish",
    danger: true,
    run: async () => {
      await call("DELETE", ADDRESS_PATH, { headers });
      if (isCurrentPage(status)) showInfo("The console is private", h("p", {}, "You can close this page."));
      else onDone();
    },
  });
}

export function askRenewal({ certificate, console: { host } }, onDone) {
  const headers = { "Idempotency-Key": newKey() };
  ask({
    title: `Request a certificate for ${host} now?`,
    text: "Fix the cause of the failure first, because the certificate authority limits the number of attempts.",
    verb: "Request",
    run: async () => {
      await call("POST", `/v1/certificates/${encodeURIComponent(certificate.namespace)}/${host}/renew`, { headers });
      onDone();
    },
  });
}

export async function showRootCertificate() {
  const hint = "Save this text as a .crt file, and add the file to the trust store of your browser.";
  const content = await get("/v1/certificate-root").then(
    ({ rootPem }) => field({ label: "PEM", type: "textarea", rows: 12, readonly: true, value: rootPem, hint }).element,
    errorState,
  );
  showInfo("Root certificate of the internal CA", content);
}

function buildHeaders({ revision }) {
  return { "Idempotency-Key": newKey(), ...(Number(revision) ? { "If-Match": `"${revision}"` } : {}) };
}

function confirmHost(host) {
  return { name: "confirmation", label: `Type ${host} to confirm`, match: host };
}

function isCurrentPage(status) {
  return location.hostname === status.console?.host;
}
