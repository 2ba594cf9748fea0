// The routes and certificates of a project, with a diagnosis for each route.

import { call, get, newKey, pages } from "../api.js";
import { openLazily } from "../changes/lazy_dialog.js";
import { ask, openDialog } from "../dialog.js";
import { h } from "../dom.js";
import { Page } from "../facts.js";
import { formatPort, moment, word } from "../format.js";
import { adaptHint } from "../messages.js";
import { withCode } from "../problems/list.js";
import { RouteTraffic } from "../requests/route_traffic.js";
import { to } from "../router.js";
import { Table } from "../table.js";
import { badge, button, panel } from "../ui/components.js";
import { live } from "../ui/live.js";
import { maintenancePanel } from "./maintenance.js";
import { formatRouteState, urlLink } from "./summary.js";

const RENEW = "POST /v1/certificates/{namespace}/{host}/renew";
const EDIT = "POST /v1/workloads/{namespace}/{name}/edit";
const UPLOAD = "PUT /v1/certificates/{namespace}/{name}";
const UPLOAD_DIALOG = "domains/certificate.js#openCertificate";
const DIAGNOSIS_INTERVAL_MS = 10_000;
const SOURCES = { ACME: "ACME", INTERNAL: "Cluster CA", OWN: "Uploaded" };
const CERTIFICATE_TONES = { VALID: "good", RENEWING: "busy", PENDING: "busy", UNUSED: "idle" };
const ROUTE_TONES = { READY: "good", MAINTENANCE: "odd" };
const VERDICT_TONES = { ok: "good", warning: "odd", problem: "bad" };

export function routesTab(context, { namespace }) {
  const routes = live((signal) => listRoutes(namespace, signal), (rows) => routeTable(context, rows, traffic));
  const traffic = new RouteTraffic(namespace, routes.refresh);
  const certificates = live(
    (signal) => get("/v1/certificates", { namespace, consistency: "CONSISTENCY_STALE" }, { signal }),
    (response) => certificateTable(context, response.certificates ?? []));
  const add = dialogButton(context, EDIT, "Add domain", "domains/dialogs.js#openDomain", { namespace });
  const upload = dialogButton(context, UPLOAD, "Upload certificate", UPLOAD_DIALOG, { namespace });
  const maintenance = maintenancePanel(context, namespace);
  return new Page("Routes",
    panel({ title: "Routes", actions: [add] }, traffic.warnings, routes.element),
    maintenance.element,
    panel({ title: "Certificates", actions: [upload] }, certificates.element))
    .also(routes.end, traffic.end, maintenance.end, certificates.end);
}

async function listRoutes(namespace, signal) {
  const routes = [];
  for await (const page of pages("/v1/ingress", "routes", { namespace }, signal)) routes.push(...page.items);
  return routes;
}

function dialogButton(context, operation, text, dialog, target, label) {
  return context.access.may(operation, target.namespace)
    && button(text, () => openLazily(dialog, context, target), { label });
}

function routeTable(context, rows, traffic) {
  const target = ({ namespace, workload, port, redirect }) => (redirect
    ? `Redirects to ${redirect}`
    : h("p", {}, h("a", { href: to("workloads", namespace, workload) }, workload), `, port ${formatPort(port)}`));
  const access = ({ allowFrom, basicAuth, authService }) => [
    allowFrom?.length && `From ${allowFrom.join(", ")}`, basicAuth && `Logins in secret ${basicAuth}`,
    authService && `Sign-in through ${authService}`,
  ].filter(Boolean).join(". ") || "Public";
  const diagnose = (route) => button("Diagnose", () => showDiagnosis(route), { label: `Diagnose ${route.url}` });
  const edit = (route, text, name) =>
    dialogButton(context, EDIT, text, `domains/dialogs.js#${name}`, route, `${text}: ${route.url}`);
  const actions = (route) => [
    diagnose(route), !route.redirect && edit(route, "Change port", "openRoutePort"),
    edit(route, "Remove", "openRouteRemoval"),
  ];
  return new Table({
    name: "Routes", rows, empty: "This project has no routes. A route makes a service reachable at a host name.",
    columns: [
      { title: "URL", cell: (route) => urlLink(route.url) },
      { title: "State", cell: ({ state }) => badge(formatRouteState(state), ROUTE_TONES[state] ?? "bad") },
      { title: "Target", cell: target },
      { title: "Ready containers", cell: (route) => (route.redirect ? "" : route.readyTasks) },
      { title: "Traffic", cell: (route) => traffic.render(route) },
      { title: "Access", cell: access },
      { title: "Actions", kind: "controls", cell: actions },
    ],
  }).element;
}

function certificateTable(context, rows) {
  // For an uploaded certificate, the button replaces the hint's CLI command.
  const state = ({ state: name, source, usable, problem, hint }) => [
    badge(word(name), CERTIFICATE_TONES[name] ?? (usable ? "odd" : "bad")), explain(problem, source !== "OWN" && hint),
  ];
  const renew = (certificate) => certificate.source !== "OWN" && context.access.may(RENEW, certificate.namespace)
    && button("Renew", () => confirmRenewal(context, certificate), { label: `Renew ${certificate.name}` });
  const upload = (certificate) => {
    const text = Number(certificate.revision) ? "Replace" : "Upload";
    return dialogButton(context, UPLOAD, text, UPLOAD_DIALOG, certificate, `${text} certificate ${certificate.name}`);
  };
  return new Table({
    name: "Certificates", rows, empty: "This project has no certificates.",
    columns: [
      { title: "Hosts", cell: ({ hosts, name }) => hosts.join(", ") || name },
      { title: "State", cell: state },
      { title: "Issuer", cell: ({ source, issuerName }) => [SOURCES[source] ?? source, explain("", issuerName)] },
      { title: "Expires", cell: ({ notAfterMs }) => moment(Number(notAfterMs)) },
      { title: "Next renewal", cell: ({ nextTryMs }) => moment(Number(nextTryMs)) },
      { title: "Actions", kind: "controls", cell: (certificate) => [renew(certificate), upload(certificate)] },
    ],
  }).element;
}

function explain(text, hint) {
  const advice = hint && adaptHint(hint);
  return [text && h("p", {}, withCode(text)), advice && h("p", { class: "dim" }, withCode(advice))];
}

function confirmRenewal({ announce }, { namespace, name }) {
  const headers = { "Idempotency-Key": newKey() };
  ask({
    title: `Renew the certificate of ${name}`, verb: "Renew",
    text: "The cluster will request a new certificate, and the list will show the result. A valid certificate stays " +
      "in use until then. Public certificate authorities limit how often you can renew.",
    run: async () => {
      const path = `/v1/certificates/${encodeURIComponent(namespace)}/${encodeURIComponent(name)}/renew`;
      await call("POST", path, { headers, body: {} });
      announce(`Requested a new certificate for ${name}`);
    },
  });
}

function showDiagnosis({ url }) {
  const columns = [
    { title: "Check", cell: ({ subject }) => (subject === "task" ? "container" : subject) },
    { title: "Result", cell: ({ verdict }) => badge(verdict, VERDICT_TONES[verdict]) },
    { title: "Details", cell: (check) => explain(check.text, check.hint) },
  ];
  const checks = live((signal) => get("/v1/ingress/explain", { url }, { signal }),
    (response) => new Table({
      name: "Checks", columns, rows: response.checks,
    }).element, { everyMs: DIAGNOSIS_INTERVAL_MS });
  const dialog = openDialog({ title: `Diagnosis of ${url}`, wide: true, onClose: checks.end },
    h("p", { class: "dim" }, "These checks run inside the cluster. They do not cover DNS or external firewalls."),
    checks.element, h("div", { class: "buttons" }, button("Close", () => dialog.close())));
}
