// The dialogs with which an admin adds users, changes their roles and removes them.

import { get } from "../api.js";
import { moment } from "../format.js";
import { rejection } from "../operations/requests.js";
import { confirmClonedData, SHARE_DATA_FIELD } from "./cloned_data.js";
import { askForLink, askToSend } from "./forms.js";
import { ALLOW_UNKNOWN_FIELD, confirmProjectNames } from "./project_names.js";

const ROLES = [
  ["ROLE_VIEWER", "Viewer: can view services and nodes"],
  ["ROLE_OPERATOR", "Operator: can also deploy and change them"],
  ["ROLE_ADMIN", "Admin: has full access"],
];
const DAY_S = 86_400;
const DURATIONS = [1, 7, 30, 90, 365].map((days) => [`${days * DAY_S}`, `In ${days} ${days === 1 ? "day" : "days"}`]);
export const NAME_FIELD = {
  name: "name", label: "User name", maxlength: 63, pattern: "[a-z0-9]([a-z0-9.\\-]*[a-z0-9])?",
  hint: "Use lowercase letters, digits, dots and hyphens. Events show this name.",
};

export function describeAccess({ role, namespaces = [] }) {
  return `${role.replace("ROLE_", "").toLowerCase()} in ${namespaces.join(", ") || "all projects"}`;
}

export function describeAccount({ email, emailVerified, subject }) {
  if (!email) return `subject ${subject}`;
  return emailVerified ? email : `${email} (unverified)`;
}

export function describeExpiry({ accessEndsAtMs }) {
  if (!Number(accessEndsAtMs)) return "Never";
  return Number(accessEndsAtMs) > Date.now() ? moment(accessEndsAtMs) : "Expired";
}

function buildExpiryField(accessEndsAtMs) {
  const current = Number(accessEndsAtMs) > Date.now() ? [["keep", `On ${moment(accessEndsAtMs)}`]] : [];
  const options = [...current, ...DURATIONS, ["0", "Never"]];
  const value = Number(accessEndsAtMs) ? options[0][0] : "0";
  return { name: "expiry", label: "Access expires", type: "select", options, value };
}

export function buildRoleFields({ role = "ROLE_VIEWER", namespaces = [], accessEndsAtMs } = {}) {
  return [
    { name: "role", label: "Role", type: "select", options: ROLES, value: role },
    {
      name: "namespaces", label: "Projects", required: false, value: namespaces.join(", "),
      hint: "Separate names with commas, or enter * for all projects. Leave this field empty for an admin.",
    },
    ALLOW_UNKNOWN_FIELD,
    buildExpiryField(accessEndsAtMs),
    SHARE_DATA_FIELD,
  ];
}

/**
 * A new user gets the end of such an invitation, unless the request has a duration.
 * @param {string} [name] The name of a new user.
 */
async function hasExpiringInvitation(name) {
  if (!name) return false;
  /** @type {{tokens: {names: string[], accessEndsAtMs?: string}[]}} */
  const { tokens } = await get("/v1/tokens", { all: true });
  return tokens.some(({ names, accessEndsAtMs }) => names.includes(name) && Number(accessEndsAtMs) > 0);
}

export async function toGrant(values, { accessEndsAtMs, namespaces: granted = [] } = {}) {
  const { name, role, namespaces: text, expiry, shareData, allowUnknown } = values;
  if (role === "ROLE_ADMIN" && expiry !== "0") throw rejection("An admin's access cannot expire. Select Never.");
  // Coordinators of the previous release reject the field, so it is sent only to change the end.
  const isUnchanged = expiry === (Number(accessEndsAtMs) ? "keep" : "0");
  const accessS = isUnchanged && !await hasExpiringInvitation(name) ? undefined : expiry;
  if (text.trim() === "*") return { role, namespaces: [], accessS };
  const namespaces = text.split(/[\s,]+/).filter(Boolean);
  if (!namespaces.length && role !== "ROLE_ADMIN") {
    throw rejection("Enter the projects in which this role applies, or * for all projects.");
  }
  await confirmProjectNames(namespaces.filter((name) => !granted.includes(name)), allowUnknown);
  await confirmClonedData({ role, namespaces }, shareData);
  return { role, namespaces, accessS };
}

function userPath(name) {
  return `/v1/console/users/${encodeURIComponent(name)}`;
}

export function inviteUser(onDone) {
  askForLink({
    title: "Invite a user", text: "This adds the user and creates a one-time link for you to send.",
    fields: [NAME_FIELD, ...buildRoleFields()],
    toUser: async (values) => ({ name: values.name, ifAbsent: true, ...await toGrant(values) }), onDone,
  });
}

export function createLink({ record }, onDone) {
  askForLink({
    title: `New link for ${record.name}`, text: `The link signs in as ${record.name} (${describeAccess(record)}).`,
    toUser: () => ({ name: record.name }), onDone,
  });
}

export function changeRole({ record, revision }, onDone) {
  askToSend({
    title: `Change the role of ${record.name}`, verb: "Change role", fields: buildRoleFields(record), revision, onDone,
    text: [
      `The current role is ${describeAccess(record)}. The change applies immediately, in the console and in the CLI.`,
      ...(record.role === "ROLE_ADMIN" ? ["This user's unused tokens and invitations will stop working."] : []),
    ],
    request: async (values) => ["PUT", userPath(record.name), await toGrant(values, record)],
  });
}

export function removeUser({ record: { name } }, onDone) {
  askToSend({
    title: `Remove ${name}?`, verb: "Remove user", danger: true, onDone,
    text: [
      "The user immediately loses all sessions, open terminals and access through the CLI.",
      "Unused tokens and links that the user created stop working. CI credentials and services are kept.",
    ],
    request: () => ["POST", `/v1/identities/person/${name}/revoke`, {}],
  });
}

function adviseToVerify(account) {
  return `Ask ${describeAccount(account)} to confirm that their sign-in page shows the account ID ${account.id}.`;
}

export function grantRole(account, onDone) {
  const words = (account.email?.split("@")[0] || account.displayName || "").toLowerCase().match(/[a-z0-9]+/g) ?? [];
  askToSend({
    title: "Grant a role", verb: "Grant role", text: adviseToVerify(account), onDone,
    fields: [{ ...NAME_FIELD, value: words.join(".") }, ...buildRoleFields()],
    request: async (values) => ["PUT", userPath(values.name), { ...await toGrant(values), accountId: account.id }],
  });
}

export function assignAccount(account, users, onDone) {
  const options = users.map(({ record }) => [record.name, `${record.name} (${describeAccess(record)})`]);
  askToSend({
    title: "Assign to an existing user", verb: "Assign account", onDone,
    text: ["The account gets the name and all permissions of the user.", adviseToVerify(account)],
    fields: [{ name: "name", label: "User", type: "select", options: [["", "Select a user"], ...options] }],
    request: ({ name }) => ["PUT", userPath(name), { accountId: account.id }],
  });
}

export function deleteAccount(account, onDone) {
  const effect = account.user ? `loses its sessions and can no longer sign in as ${account.user}` : "gets no access";
  askToSend({
    title: "Delete this account?", verb: "Delete account", danger: true, onDone,
    text: [
      `The account ${describeAccount(account)} ${effect}. If it signs in again, it is listed without a role.`,
      ...(account.user ? ["The tokens and unused links that its current sessions created stop working."] : []),
    ],
    request: () => ["DELETE", `/v1/console/oidc/accounts/${account.id}`],
  });
}
