// The settings tab that shows where the console is published and which nodes serve it.

import { get } from "../api.js";
import { h } from "../dom.js";
import { formatActor, moment } from "../format.js";
import { Table } from "../table.js";
import { badge, button, buttonRow, notice, panel } from "../ui/components.js";
import { useStyles } from "../ui/lazy.js";
import { live } from "../ui/live.js";
import { ADDRESS_PATH, ISSUERS, askAddress, askRenewal, askUnpublish, showRootCertificate } from "./dialogs.js";

useStyles(import.meta.resolve("./publish.css"));

const TONES = { PRIVATE: "idle", STARTING: "busy", READY: "good", DEGRADED: "odd", UNAVAILABLE: "bad" };
const SERVER_COLUMNS = [
  { title: "Node", cell: ({ nodeId }) => h("a", { href: `#/nodes/${encodeURIComponent(nodeId)}` }, nodeId) },
  { title: "Address", cell: (server) => server.host },
  { title: "HTTPS port", cell: (server) => String(Number(server.httpsPort) || "–") },
  { title: "Status", cell: (server) => server.problem || badge("serving", "good") },
];

export function addressTab({ access }) {
  let latest = null;
  const content = live((signal) => get(ADDRESS_PATH, {}, { signal }), render);
  const action = (text, openDialog, kind) =>
    access.may(`PUT ${ADDRESS_PATH}`) ? button(text, () => openDialog(latest, content.refresh), { kind }) : null;

  function render(status) {
    latest = status;
    if (!status.url) {
      return [
        h("p", {}, stateBadge(status), " Only users with the CLI or a client certificate can open the console."),
        buttonRow(action("Publish…", askAddress, "primary")),
      ];
    }
    const { source, state } = status.certificate;
    return [
      describeProblem(status),
      listDetails(status),
      buttonRow(
        action("Change…", askAddress),
        source !== "OWN" && ["FAILING", "EXPIRED"].includes(state) ? action("Retry certificate…", askRenewal) : null,
        source === "INTERNAL" ? button("Root certificate", showRootCertificate) : null,
        action("Unpublish…", askUnpublish, "danger")),
      h("h3", {}, "Coordinator hosts"),
      h("p", { class: "dim" }, "Point the DNS records of the host name at these hosts. This page does not check DNS."),
      new Table({
        name: "Coordinator hosts",
        columns: SERVER_COLUMNS,
        rows: status.servers ?? [],
        empty: "No coordinator host runs an agent.",
      }).element,
    ];
  }

  const title = "Console address";
  const description = "At a public address, your team can sign in with a link or with single sign-on.";
  return { title, element: panel({ title, description }, content.element), end: content.end };
}

function stateBadge({ state }) {
  return h("span", { role: "status" }, badge(state.toLowerCase(), TONES[state]));
}

function describeProblem({ state, problem, hint }) {
  if (!problem || state === "STARTING") return null;
  return notice(TONES[state], h("p", {}, `Problem: ${problem}.`), h("p", {}, `Fix: ${hint}.`));
}

function listDetails(status) {
  const { certificate, console: published } = status;
  const validity = certificate.usable ? `valid until ${moment(certificate.notAfterMs)}` : "not available";
  const rows = [
    ["State", stateBadge(status)],
    ["Address", h("a", { href: status.url }, status.url)],
    ["Certificate", `From ${ISSUERS[certificate.source]}, ${validity}`],
    ["Published", `${moment(published.publishedAtMs)} by ${formatActor(published.publishedBy)}`],
  ];
  const entries = rows.flatMap(([name, value]) => [h("dt", { class: "dim" }, name), h("dd", {}, value)]);
  return h("dl", { class: "card console-address" }, entries);
}
