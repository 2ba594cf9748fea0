// The settings tab for sessions and unused links. Admins see the sessions of all users.

import { get } from "../api.js";
import { h } from "../dom.js";
import { formatActor, moment } from "../format.js";
import { Table } from "../table.js";
import { badge, button, panel, timeAgo } from "../ui/components.js";
import { live } from "../ui/live.js";
import { askForLink, askToSend, detail } from "./forms.js";

// A user agent also names the products that it is compatible with, so the most specific names come first.
const BROWSERS = [["Edg", "Edge"], ["Firefox"], ["Chrome"], ["Safari"]];
const SYSTEMS = [["Android"], ["iPhone"], ["iPad"], ["Windows"], ["Mac OS", "macOS"], ["Linux"]];

function describeBrowser(userAgent = "") {
  const names = [BROWSERS, SYSTEMS].map((known) => known.find(([marker]) => userAgent.includes(marker))?.at(-1));
  return h("span", { title: userAgent }, names.filter(Boolean).join(" on ") || "Unknown browser");
}

function describeMethod({ method, pending, createdBy }) {
  return method === "oidc" ? "Single sign-on" : `${pending ? "Unused link" : "Link"} from ${formatActor(createdBy)}`;
}

function revoke({ id, user, pending, current }, onDone) {
  const sessionEffects = [
    `${current ? "This" : "That"} browser is signed out, and its open terminals and log streams are closed.`,
    "The tokens and unused links that the session created stop working, as do the user's sessions that it created.",
    "If the session added users, hosts or CI credentials, they keep their access until an admin revokes them.",
  ];
  askToSend({
    title: `Revoke this ${pending ? "link" : "session"} of ${user}?`, verb: "Revoke", danger: true, onDone,
    text: pending ? "Nobody will be able to sign in with the link." : sessionEffects,
    request: () => ["DELETE", `/v1/console/sessions/${id}`],
  });
}

export function sessionsTab({ access }) {
  const columns = [
    { title: "User", cell: ({ user, current }) => [h("strong", {}, user), " ", current && badge("current", "good")] },
    { title: "Method", cell: describeMethod },
    { title: "Device", cell: (row) => (row.pending ? "None" : [describeBrowser(row.userAgent), detail(row.address)]) },
    { title: "Created", cell: (row) => timeAgo(row.createdAtMs) },
    { title: "Expires", cell: (row) => moment(row.expiresAtMs) },
    { title: "Actions", kind: "controls", cell: (row) => button("Revoke", () => revoke(row, list.refresh)) },
  ];
  const list = live(
    (signal) => get("/v1/console/sessions", {}, { signal }),
    ({ sessions = [] }) =>
      new Table({
        name: "Sessions", columns, rows: sessions, keyOf: ({ id }) => id, empty: "There are no sessions.",
      }).element,
  );
  const title = "Sign in on another device";
  const text = ["Create a one-time link for yourself, and open it on the other device."];
  if (access.identity.sessionId) text.push("When you sign out here, the other device is signed out too.");
  const actions = access.identity.name ? button(title, () => askForLink({ title, text, onDone: list.refresh })) : [];
  const description = "Browsers that are signed in to the published console, and links that have not been used yet.";
  const element = panel({ title: "Sessions", description, actions }, list.element);
  return { title: "Sessions", element, end: list.end };
}
