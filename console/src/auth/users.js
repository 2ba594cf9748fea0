// The settings tab for users, their roles and their OIDC accounts.

import { get } from "../api.js";
import { h } from "../dom.js";
import { to } from "../router.js";
import { Table } from "../table.js";
import { button, buttonRow, panel, timeAgo } from "../ui/components.js";
import { live } from "../ui/live.js";
import { detail } from "./forms.js";
import { inviteWithToken, listInvitations, renderInvitations } from "./invitations.js";
import * as dialogs from "./user_dialogs.js";

async function loadUsers(signal) {
  const [{ identities = [] }, { accounts = [] }, { redirectUri }, invitations] = await Promise.all([
    get("/v1/identities", { kind: "person" }, { signal }),
    get("/v1/console/oidc/accounts", {}, { signal }),
    get("/v1/console/oidc", {}, { signal }),
    listInvitations(signal),
  ]);
  const users = identities.filter(({ record }) => !Number(record.revokedAtMs));
  return { users, accounts, invitations, published: Boolean(redirectUri) };
}

export function usersTab({ store }) {
  let users = [];
  let isPublished = false;
  const list = live(loadUsers, render);

  function render({ users: loaded, accounts, invitations, published }) {
    users = loaded;
    isPublished = published;
    const invite = button("Invite a user", () => (isPublished ? dialogs.inviteUser : inviteWithToken)(list.refresh),
      { kind: "primary" });
    const description = [
      "A role applies in the console and the CLI. For CLI tokens and CI credentials, open ",
      h("a", { href: to("settings", "tokens") }, "Tokens"), ".",
    ];
    return [
      renderAccounts("Waiting for a role", accounts.filter((account) => !account.user)),
      panel({ title: "Users", description, actions: invite }, renderUsers(published)),
      renderInvitations(invitations, list.refresh),
      renderAccounts("Single sign-on accounts", accounts.filter((account) => account.user)),
    ];
  }

  function renderUsers(published) {
    const buildActions = ({ record: { name } }) => {
      const open = (dialog) => () => dialog(users.find(({ record }) => record.name === name), list.refresh);
      return buttonRow(
        published && button("New link", open(dialogs.createLink), { label: `New link for ${name}` }),
        button("Change role", open(dialogs.changeRole), { label: `Change role of ${name}` }),
        name !== store.me.name && button("Remove", open(dialogs.removeUser), { label: `Remove ${name}` }));
    };
    const columns = [
      { title: "Name", cell: ({ record: { name } }) => [h("strong", {}, name), name === store.me.name && " (you)"] },
      { title: "Role", cell: ({ record }) => dialogs.describeAccess(record) },
      { title: "Access", cell: ({ record }) => (record.consoleOnly ? "Console" : "Console and CLI") },
      { title: "Expires", cell: ({ record }) => dialogs.describeExpiry(record) },
      { title: "Added", cell: ({ record }) => timeAgo(record.enrolledAtMs) },
      { title: "Actions", kind: "controls", cell: buildActions },
    ];
    return new Table({ name: "Users", columns, rows: users, empty: "The cluster has no users." }).element;
  }

  function renderAccounts(title, rows) {
    if (!rows.length) return null;
    const buildActions = (account) => buttonRow(
      !account.user && [
        button("Grant a role", () => dialogs.grantRole(account, list.refresh), { kind: "primary" }),
        button("Assign to a user", () => dialogs.assignAccount(account, users, list.refresh)),
      ],
      button("Delete", () => dialogs.deleteAccount(account, list.refresh)));
    const columns = [
      { title: "Account", cell: (account) => [dialogs.describeAccount(account), detail(account.displayName)] },
      { title: "User", cell: (account) => account.user || "None" },
      { title: "Subject", cell: (account) => [account.subject, detail(account.issuer)] },
      { title: "Account ID", cell: (account) => h("code", { class: "account-detail" }, account.id) },
      { title: "Actions", kind: "controls", cell: buildActions },
    ];
    return panel({ title }, new Table({ name: title, columns, rows, keyOf: (account) => account.id }).element);
  }

  return { title: "Users", element: list.element, end: list.end };
}
