// List, create and revoke the credentials of CI pipelines.

import { get } from "../api.js";
import { confirmClonedData, SHARE_DATA_FIELD } from "../auth/cloned_data.js";
import { ALLOW_UNKNOWN_FIELD, confirmProjectNames } from "../auth/project_names.js";
import { ask, showInfo } from "../dialog.js";
import { h } from "../dom.js";
import { formatActor, moment, word } from "../format.js";
import { detail, stack } from "../operations/elements.js";
import { createWriter, rejection } from "../operations/requests.js";
import { prepare, secretField } from "../operations/steps.js";
import { Table } from "../table.js";
import { badge, button, panel, timeAgo } from "../ui/components.js";
import { live } from "../ui/live.js";
import { parseAddresses, readApiAddresses, splitList } from "./addresses.js";
import { formatCredential, generateKey } from "./credential_encoding.js";

const DAY_S = 86_400;
const ROLES = [["ROLE_OPERATOR", "Operator"], ["ROLE_VIEWER", "Viewer"]];

export function credentialPanel({ access }) {
  const revokeButton = ({ name }) => button("Revoke", () => openRevoke(name, list.refresh), { kind: "danger" });
  const columns = [
    { title: "Name", cell: (record) => record.name },
    { title: "Access", cell: ({ role, namespaces }) => `${word(role, "ROLE_")} in ${namespaces.join(", ")}` },
    { title: "State", cell: stateCell },
    { title: "Last used", cell: (record) => timeAgo(record.lastUsedAtMs) || "Never" },
    { title: "Expires", cell: (record) => moment(record.expiresAtMs) },
    { title: "Created by", cell: (record) => formatActor(record.enrolledBy) },
    { title: "Actions", kind: "controls", cell: (record) => !Number(record.revokedAtMs) && revokeButton(record) },
  ];
  const title = "CI credentials";
  const list = live((signal) => get("/v1/identities", { kind: "ci" }, { signal }), ({ identities }) => new Table({
    name: title, columns, rows: identities.map(({ record }) => record), empty: "There are no CI credentials.",
  }).element);
  const create = button("Create credential", () => openCreate(list.refresh), { kind: "primary" });
  const actions = [access.may("POST /v1/ci-credentials") && create];
  const description = "A CI credential lets a pipeline deploy to selected projects.";
  return { element: panel({ title, description, actions }, list.element), end: list.end };
}

function stateCell({ revokedAtMs, revokedReason, expiresAtMs }) {
  if (Number(revokedAtMs)) return [badge("revoked", "idle"), detail(revokedReason)];
  return Number(expiresAtMs) <= Date.now() ? badge("expired", "odd") : badge("valid", "good");
}

function openCreate(refresh) {
  const title = "Create a CI credential";
  const write = createWriter("IdentityService/CreateCiCredential");
  function load() {
    if (!crypto.subtle) throw rejection("The browser generates keys only for pages that are served over HTTPS.");
    return Promise.all([generateKey(), readApiAddresses().then(({ forUsers }) => forUsers)]);
  }
  prepare(title, load, ([{ key, csrPem }, addresses]) => ask({
    title,
    fields: buildFields(addresses),
    verb: "Create",
    async run({ name, role, ...values }) {
      const namespaces = splitList(values.projects);
      const [api, join] = [values.api, values.join].map(parseAddresses);
      if (!api.length) throw rejection("Enter at least one coordinator address.");
      await confirmProjectNames(namespaces, values.allowUnknown);
      await confirmClonedData({ role, namespaces }, values.shareData);
      const { pins, expiresAtMs } = await write({ name, role, namespaces, ttlS: values.days * DAY_S, csrPem });
      const namespace = namespaces.length === 1 ? namespaces[0] : "";
      showInfo(`CI credential ${name}`, stack(
        h("p", {}, "Store this value in your CI system as the secret variable ", h("code", {}, "CLOUDLESS_CREDENTIAL"),
          `. It cannot be shown again, and it expires at ${moment(expiresAtMs)}.`),
        secretField("Credential", formatCredential({ key, name, pins, api, join, namespace }))));
      refresh();
    },
  }));
}

const buildFields = (addresses) => [
  { name: "name", label: "Name" },
  { name: "projects", label: "Projects", hint: "Separate several projects with commas." },
  ALLOW_UNKNOWN_FIELD,
  { name: "role", label: "Role", type: "select", options: ROLES },
  { name: "days", label: "Lifetime in days", type: "number", min: 1, max: 365, value: 90 },
  { name: "api", label: "Coordinator addresses", value: addresses.join(", "), hint: "Your runners connect to these." },
  {
    name: "join", label: "Enrollment addresses (optional)", required: false,
    hint: "The default is port 8070 on each coordinator's host.",
  },
  SHARE_DATA_FIELD,
];

function openRevoke(name, refresh) {
  const write = createWriter("IdentityService/RevokeIdentity");
  ask({
    title: `Revoke CI credential ${name}`,
    text: "All pipelines that use this credential lose access immediately, even running jobs. You cannot undo this.",
    fields: [{ name: "reason", label: "Reason (optional)", required: false, hint: "Failing jobs show this text." }],
    verb: "Revoke",
    danger: true,
    run: ({ reason }) => write({ kind: "ci", name, reason }).then(refresh),
  });
}
