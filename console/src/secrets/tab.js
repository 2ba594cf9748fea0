// The project tab that lists the names of secrets. The API never returns their values.

import { get } from "../api.js";
import { byActor } from "../changes/plan.js";
import { h } from "../dom.js";
import { to } from "../router.js";
import { Table } from "../table.js";
import { button, panel, timeAgo } from "../ui/components.js";
import { live } from "../ui/live.js";
import { openDeleteSecret, openSetSecret } from "./dialogs.js";

export function secretsTab(context, { namespace }) {
  const maySet = context.access.may("PUT /v1/secrets/{namespace}/{name}", namespace);
  const mayDelete = context.access.may("DELETE /v1/secrets/{namespace}/{name}", namespace);
  const controls = ({ name }) => [
    maySet && button("Set value", () => openSetSecret(context, { namespace, name }), { label: `Set value of ${name}` }),
    mayDelete && button("Delete", () => openDeleteSecret({ namespace, name }),
      { kind: "danger", label: `Delete ${name}` }),
  ];
  const columns = [
    { title: "Name", cell: ({ name }) => h("code", {}, name) },
    { title: "Version", cell: ({ version }) => version },
    { title: "Used by", cell: listUsers },
    { title: "Updated", cell: ({ updatedAtMs, updatedBy }) => [timeAgo(updatedAtMs), byActor(updatedBy)] },
    ...(maySet || mayDelete ? [{ title: "Actions", kind: "controls", cell: controls }] : []),
  ];
  const list = live(
    (signal) => get("/v1/secrets", { namespace }, { signal }),
    ({ secrets = [] }) => new Table({
      name: "Secrets", columns, rows: secrets, empty: "This project has no secrets.",
    }).element,
  );
  const header = {
    title: "Secrets",
    description: "Secrets are stored encrypted. You can replace a value, but you cannot read it here.",
    actions: [maySet && button("Add secret", () => openSetSecret(context, { namespace }), { kind: "primary" })],
  };
  return { title: "Secrets", element: panel(header, list.element), end: list.end };
}

function listUsers({ namespace, version, usedBy }) {
  if (!usedBy.length) return h("span", { class: "dim" }, "not used");
  return h("ul", {}, usedBy.map((user) => h("li", {},
    h("a", { href: to("workloads", namespace, user.workload) }, user.workload),
    user.version !== version && h("p", { class: "dim" }, `uses version ${user.version}`))));
}
