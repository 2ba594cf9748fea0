// The parts that the dialogs for users, sessions and single sign-on share.

import { call, newKey } from "../api.js";
import { ask, showInfo } from "../dialog.js";
import { h, say } from "../dom.js";
import { moment } from "../format.js";
import { button } from "../ui/components.js";
import { field } from "../ui/fields.js";
import { useStyles } from "../ui/lazy.js";

useStyles(import.meta.resolve("./auth.css"));

// Show a form that sends one request. `request(values)` returns [verb, path, body]. A retry with the same values
// reuses its idempotency key. If `revision` is set, the request fails after a concurrent edit.
export function askToSend({ request, revision, onDone, ...form }) {
  const keys = new Map();
  ask({
    ...form,
    run: async (values) => {
      const [verb, path, body] = await request(values);
      const content = JSON.stringify([path, body]);
      if (!keys.has(content)) keys.set(content, newKey());
      const headers = { "Idempotency-Key": keys.get(content) };
      if (Number(revision)) headers["If-Match"] = `"${revision}"`;
      onDone(await call(verb, path, { headers, body }));
    },
  });
}

// Show a form that creates a one-time link, and then the link. `toUser(values)` returns the request's user fields.
export function askForLink({ title, text, fields = [], toUser = () => ({}), onDone }) {
  const options = [["600", "10 minutes"], ["3600", "1 hour"], ["86400", "1 day"], ["604800", "7 days"]];
  askToSend({
    title, text, verb: "Create link",
    fields: [...fields, { name: "ttlS", label: "Link expires after", type: "select", options, value: "3600" }],
    request: async (values) => ["POST", "/v1/console/links", { ...await toUser(values), ttlS: values.ttlS }],
    onDone: (link) => {
      showLink(link);
      onDone();
    },
  });
}

function showLink({ url, user, expiresAtMs, sessionLimitMs }) {
  const link = field({ label: "One-time link", type: "textarea", rows: 4, value: url, readonly: true });
  const status = h("span", { role: "status", class: "dim" });
  const copy = async () => {
    link.input.select();
    try {
      await navigator.clipboard.writeText(url);
      say(status, "Copied.");
    } catch {
      say(status, "The browser blocked the clipboard. Copy the selected text instead.");
    }
  };
  showInfo(`Sign-in link for ${user}`,
    h("p", {}, `Anyone with this link can sign in as ${user} once, until ${moment(expiresAtMs)}. `,
      "The link cannot be shown again."),
    Number(sessionLimitMs) ? h("p", {}, `The session expires with your own, on ${moment(sessionLimitMs)}.`) : null,
    link.element, h("p", {}, button("Copy link", copy), " ", status));
}

export function detail(text) {
  return h("span", { class: "dim account-detail" }, text);
}
