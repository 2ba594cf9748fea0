// Invite users to the CLI. An invitation is a usable join token for a user's exact name.

import { get } from "../api.js";
import { ask } from "../dialog.js";
import { moment } from "../format.js";
import { readApiAddresses } from "../integrations/addresses.js";
import { buildJoinCommand, LIFETIMES, openRevoke, showToken } from "../integrations/tokens.js";
import { createWriter, rejection } from "../operations/requests.js";
import { prepare } from "../operations/steps.js";
import { Table } from "../table.js";
import { button, panel } from "../ui/components.js";
import { buildRoleFields, describeAccess, describeExpiry, NAME_FIELD, toGrant } from "./user_dialogs.js";

const USER_ROLES = ["ROLE_VIEWER", "ROLE_OPERATOR", "ROLE_ADMIN"];

/** @typedef {{id: string, role: string, names: string[], expiresAtMs: string}} Token */

/** @param {AbortSignal} [signal] */
export async function listInvitations(signal) {
  /** @type {{tokens: Token[]}} */
  const { tokens } = await get("/v1/tokens", {}, { signal });
  return tokens.filter(({ role, names }) => USER_ROLES.includes(role) && names.some((name) => !name.endsWith("*")));
}

/** @param {Token[]} rows @param {() => void} onChange */
export function renderInvitations(rows, onChange) {
  if (!rows.length) return null;
  const title = "Invited users";
  /** @type {{title: string, kind?: string, cell: (token: Token) => unknown}[]} */
  const columns = [
    { title: "Name", cell: ({ names }) => names.join(", ") },
    { title: "Role", cell: describeAccess },
    { title: "Expires", cell: describeExpiry },
    { title: "Accept until", cell: ({ expiresAtMs }) => moment(expiresAtMs) },
    {
      title: "Actions", kind: "controls",
      cell: ({ id, names }) =>
        button("Revoke", () => openRevoke(id, onChange), { label: `Revoke the invitation of ${names.join(", ")}` }),
    },
  ];
  const keyOf = (/** @type {Token} */ token) => token.id;
  return panel({ title }, new Table({ name: title, columns, rows, keyOf }).element);
}

/** @param {() => void} onDone */
export function inviteWithToken(onDone) {
  const title = "Invite a user";
  const write = createWriter("IdentityService/CreateToken", { check: requireNewUser });
  const lifetime = { name: "ttlS", label: "Token expires after", type: "select", options: LIFETIMES, value: "86400" };
  prepare(title, readApiAddresses, (/** @type {unknown} */ addresses) => ask({
    title, verb: "Create token", fields: [NAME_FIELD, ...buildRoleFields(), lifetime],
    text: "This creates a one-time token for the CLI. To invite a user with a link instead, publish the console first.",
    /** @param {Record<string, string>} values */
    async run(values) {
      const { name, ttlS } = values;
      const created = await write({ ...await toGrant(values), names: [name], ttlS, description: "invitation" });
      showToken(`Invitation for ${name}`, created, buildJoinCommand("viewer", [name], addresses));
      onDone();
    },
  }));
}

/** A token for the name of an existing user would replace that user. @param {{names: string[]}} request */
async function requireNewUser({ names: [name] }) {
  /** @type {[{identities: {record: {name: string, revokedAtMs: string}}[]}, Token[]]} */
  const [{ identities }, invitations] = await Promise.all([get("/v1/identities", { kind: "person" }), listInvitations()]);
  if (identities.some(({ record }) => record.name === name && !Number(record.revokedAtMs))) {
    throw rejection(`User ${name} already exists. Choose another name, or change the user's role.`);
  }
  if (invitations.some(({ names }) => names.includes(name))) {
    throw rejection(`User ${name} is already invited. Revoke that invitation first.`);
  }
}
