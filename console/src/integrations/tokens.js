// The settings tab for join tokens and CI credentials.

import { get } from "../api.js";
import { confirmClonedData, SHARE_DATA_FIELD } from "../auth/cloned_data.js";
import { ALLOW_UNKNOWN_FIELD, confirmProjectNames } from "../auth/project_names.js";
import { ask, showInfo } from "../dialog.js";
import { h } from "../dom.js";
import { formatActor, moment, word } from "../format.js";
import { detail, stack } from "../operations/elements.js";
import { createWriter } from "../operations/requests.js";
import { prepare, secretField } from "../operations/steps.js";
import { Table } from "../table.js";
import { button, panel } from "../ui/components.js";
import { live } from "../ui/live.js";
import { readApiAddresses, splitList } from "./addresses.js";
import { credentialPanel } from "./ci_credentials.js";

const ROLES = [
  ["", "Select a role"],
  ["viewer", "Viewer (a user)"], ["operator", "Operator (a user)"], ["admin", "Admin (a user)"],
  ["agent", "Agent (a new server)"], ["coordinator", "Coordinator (a new server)"],
];
export const LIFETIMES = [["3600", "1 hour"], ["86400", "1 day"], ["604800", "7 days"], ["2592000", "30 days"]];
const FIELDS = [
  { name: "role", label: "Role", type: "select", options: ROLES },
  { name: "ttlS", label: "Lifetime", type: "select", options: LIFETIMES },
  { name: "uses", label: "Number of uses", type: "number", min: 1, value: 1 },
  {
    name: "projects", label: "Projects (optional)", required: false,
    hint: "Restricts a viewer or operator to these comma-separated projects. The default is all projects.",
  },
  ALLOW_UNKNOWN_FIELD,
  {
    name: "names", label: "Allowed names (optional)", required: false,
    hint: "Names, or prefixes that end in *. A token for an exact name can replace the identity with that name.",
  },
  { name: "description", label: "Description (optional)", required: false },
  SHARE_DATA_FIELD,
];

export function tokensTab(context) {
  const panels = [credentialPanel(context), tokenPanel(context)];
  const element = h("div", { class: "page" }, panels.map((part) => part.element));
  return { title: "Tokens", element, end: () => panels.forEach((part) => part.end()) };
}

function tokenPanel({ access }) {
  const revokeButton = ({ id }) => button("Revoke", () => openRevoke(id, list.refresh), { kind: "danger" });
  const columns = [
    { title: "ID", cell: (token) => [h("code", {}, token.id), detail(token.description)] },
    { title: "Access", cell: accessCell },
    { title: "Uses left", cell: (token) => `${token.usesLeft} of ${token.usesTotal}` },
    { title: "Expires", cell: (token) => moment(token.expiresAtMs) },
    { title: "Created by", cell: (token) => formatActor(token.createdBy) },
    { title: "Actions", kind: "controls", cell: revokeButton },
  ];
  const title = "Join tokens";
  const list = live((signal) => get("/v1/tokens", {}, { signal }),
    ({ tokens }) => new Table({
      name: title, columns, rows: tokens, empty: "There are no usable join tokens.",
    }).element);
  const actions = [access.may("POST /v1/tokens") && button("Create token", () => openCreate(list.refresh))];
  const description = "A join token lets a new host join the cluster, or a user sign in with the command line.";
  return { element: panel({ title, description, actions }, list.element), end: list.end };
}

const accessCell = ({ role, namespaces, names }) => [
  word(role, "ROLE_"),
  namespaces.length > 0 && ` in ${namespaces.join(", ")}`,
  detail(names.length && `For ${names.join(", ")}`),
];

function openCreate(refresh) {
  const title = "Create a join token";
  const write = createWriter("IdentityService/CreateToken");
  prepare(title, readApiAddresses, (addresses) => ask({
    title,
    fields: FIELDS,
    verb: "Create",
    async run({ role, projects, shareData, allowUnknown, ...values }) {
      const names = splitList(values.names);
      const request = { ...values, role: `ROLE_${role.toUpperCase()}`, names, namespaces: splitList(projects) };
      await confirmProjectNames(request.namespaces, allowUnknown);
      await confirmClonedData(request, shareData);
      const created = await write(request);
      showToken(`Join token ${created.id}`, created, buildJoinCommand(role, names, addresses));
      refresh();
    },
  }));
}

export function showToken(title, { token, expiresAtMs }, command) {
  showInfo(title, stack(
    h("p", {}, `The token cannot be shown again, and it expires at ${moment(expiresAtMs)}.`),
    secretField("Token", token),
    h("p", {}, "Run this command on the new machine, and paste the token:"),
    h("code", {}, command)));
}

export function buildJoinCommand(role, names, { forHosts, forUsers }) {
  if (!["agent", "coordinator"].includes(role)) return `cloudless login -c ${forUsers.join(",")}`;
  const nameOption = names.length === 1 && !names[0].endsWith("*") ? ` --name ${names[0]}` : "";
  return `cloudless ${role} install --join ${forHosts.join(",")} --token -${nameOption}`;
}

export function openRevoke(id, refresh) {
  const write = createWriter("IdentityService/RevokeToken");
  ask({
    title: `Revoke token ${id}`,
    text: "The token stops working immediately. Hosts and users that have already joined with it keep their access.",
    verb: "Revoke",
    danger: true,
    run: () => write({ id }).then(refresh),
  });
}
