// Dialogs that set or delete a secret. The plan lists the workloads that use the secret.

import { call, get } from "../api.js";
import { openChangeDialog } from "../changes/change_dialog.js";
import { byActor, noticeList, workloadPlan } from "../changes/plan.js";
import { liveRollout } from "../changes/rollout.js";
import { pathOf, readWorkload } from "../changes/workloads.js";
import { h } from "../dom.js";
import { moment } from "../format.js";
import { notice } from "../ui/components.js";
import { buildValueForm } from "./value_form.js";

const secretPath = (namespace, name) => `/v1/secrets/${encodeURIComponent(namespace)}/${encodeURIComponent(name)}`;

// Without `name`, the dialog adds a new secret.
export function openSetSecret(context, { namespace, name }) {
  return openChangeDialog({
    title: name ? `Set the secret ${name}` : `Add a secret to ${namespace}`,
    loadForm: () => buildValueForm(name),
    loadPlan: async (form) => planValue(context, namespace, await form.read()),
  });
}

export function openDeleteSecret({ namespace, name }) {
  return openChangeDialog({ title: `Delete the secret ${name}`, loadPlan: () => planDeletion(namespace, name) });
}

async function findSecret(namespace, name) {
  return (await get("/v1/secrets", { namespace })).secrets.find((secret) => secret.name === name);
}

async function planValue(context, namespace, { name, value, endsWithWhitespace }) {
  const existing = await findSecret(namespace, name);
  const { content, restarted, isUnchanged } = existing ? await planReplacement(existing, value) : planCreation(name);
  if (isUnchanged) return { content };
  const warning = endsWithWhitespace && "The value ends with a space or a line break, which is stored too.";
  const body = existing ? { value } : { value, ifAbsent: true };
  return {
    content: [content, noticeList([warning], "warning")],
    verb: "Save secret",
    request: { method: "PUT", path: secretPath(namespace, name), body, revision: existing?.revision },
    showResult: (response) => {
      const saved = `Version ${response.version} of the secret ${name} was saved.`;
      // The response to a retry omits the workloads that the first attempt has updated.
      const names = [...new Set([...restarted, ...response.workloads])];
      if (!names.length) return { element: notice("good", saved) };
      const rollout = liveRollout(context, { workloads: names.map((workload) => ({ namespace, name: workload })) });
      return { element: [h("p", {}, saved), rollout.element], end: rollout.end };
    },
  };
}

function planCreation(name) {
  const text = `The secret ${name} will be created. To use it, refer to it in a Compose file or a manifest.`;
  return { content: h("p", {}, text), restarted: [] };
}

async function planReplacement({ namespace, name, version, updatedAtMs, updatedBy, usedBy }, value) {
  const options = { body: { namespace, name, value }, isRead: true };
  const { equal } = await call("POST", "/v1/SecretService/CompareSecret", options);
  const users = usedBy.filter((user) => !equal || user.version !== version);
  const effects = await Promise.all(users.map((user) => planEffect({ namespace, name: user.workload }, name)));
  const restarted = effects.filter((effect) => effect.action === "restart").map((effect) => effect.name);
  const origin = moment(updatedAtMs) + byActor(updatedBy);
  const summary = equal
    ? h("p", {}, "The secret already has this value.")
    : notice("odd", `The current value of ${name} (version ${version}, set on ${origin}) will be replaced.`);
  const cards = effects.map((effect) => workloadPlan(effect, { notes: [effect.note] }));
  return { content: [summary, cards], restarted, isUnchanged: equal && !restarted.length };
}

// Describe how a new value of a secret affects one workload.
async function planEffect(target, secretName) {
  const { name } = target;
  const { record, summary } = await readWorkload(target);
  if (!record.spec.secrets.some((secret) => secret.name === secretName)) {
    return { name, action: "change", note: "Its routes will use the new value. No container is restarted." };
  }
  if (Number(record.deletedAtMs)) return { name, action: "unchanged", note: "The service is being deleted." };
  if (summary.state === "COMPLETED") return { name, action: "unchanged", note: "A completed job does not run again." };
  const { plan } = await get(`${pathOf(target)}/rollout/plan`, { action: "ROLLOUT_ACTION_RESTART" });
  return { ...plan, action: "restart", fields: [] };
}

async function planDeletion(namespace, name) {
  const secret = await findSecret(namespace, name);
  if (!secret) return { content: h("p", {}, `The secret ${name} no longer exists.`) };
  if (secret.usedBy.length) {
    const users = secret.usedBy.map((user) => user.workload).join(", ");
    return { content: notice("odd", `The secret is in use. To delete it, first remove it from ${users}.`) };
  }
  return {
    content: notice("odd", `All versions of ${name} will be deleted permanently. You can then no longer roll back to `,
      "a release or a revision that used this secret."),
    verb: "Delete", danger: true, typedName: name,
    request: { method: "DELETE", path: secretPath(namespace, name), revision: secret.revision },
    showResult: () => ({ element: notice("good", `The secret ${name} was deleted.`) }),
  };
}
