// Remove a Compose project, and optionally its volumes. The page requests one step at a time, as `compose down` does.

import { call, newKey, query } from "../api.js";
import { openChangeDialog } from "../changes/change_dialog.js";
import { noticeList } from "../changes/plan.js";
import { describe } from "../dialog.js";
import { h, say } from "../dom.js";
import { button, buttonRow } from "../ui/components.js";
import { field } from "../ui/fields.js";

const POLL_MS = 700;

export function openRemoval(context, { namespace, onRemoved }) {
  const path = `/v1/compose/${encodeURIComponent(namespace)}/remove`;
  const loadForm = () => field({
    type: "checkbox", label: "Also delete the volumes, the releases and the stored Compose file",
    hint: "If you keep them, you can deploy the project again with its data.",
  });

  async function loadPlan(form) {
    const plan = await call("POST", path, { body: { dryRun: true } });
    const removal = { namespace, path, plan, deletesData: form.read(), key: newKey() };
    return {
      content: describeRemoval(removal), verb: "Remove project", danger: true, typedName: namespace,
      request: { path, body: { planRevision: plan.header.revision } },
      showResult: () => showProgress(context, removal, onRemoved),
    };
  }

  return openChangeDialog({ title: `Remove ${namespace}`, loadForm, loadPlan });
}

function describeRemoval({ plan: { workloads = [], volumes = {}, otherVolumes = [] }, deletesData }) {
  const list = (text, names) => names.length > 0 && `${text}: ${names.map((name) => `\`${name}\``).join(", ")}.`;
  const owned = Object.keys(volumes).sort();
  const losses = [
    list("These services will be deleted, with their routes and all files outside their volumes", workloads),
    deletesData && list("These volumes will be deleted with their data", owned),
    deletesData && "All releases and the stored Compose file will be deleted, so you cannot roll back.",
  ];
  const notes = [
    !workloads.length && "The project has no services.",
    list("These volumes are kept", deletesData ? otherVolumes : [...owned, ...otherVolumes]),
    "Secrets, configs, and services that do not come from the Compose file are kept.",
  ];
  return [noticeList(losses, "warning"), noticeList(notes)];
}

// The removal continues if the user closes the dialog.
function showProgress({ announce }, removal, onRemoved) {
  const status = h("p", { role: "status" });
  const retry = button("Try again", run);
  const element = h("div", { class: "stack" }, status, buttonRow(retry));

  function show(outcome, tone, text) {
    element.dataset.outcome = outcome;
    retry.hidden = outcome !== "failed";
    say(status, text).className = `notice ${tone}`;
    if (outcome !== "pending" && !element.isConnected) announce(text);
  }

  async function run() {
    const report = (text) => show("pending", "busy", `${text} Keep this browser tab open.`);
    const warnBeforeLeaving = (event) => event.preventDefault();
    addEventListener("beforeunload", warnBeforeLeaving);
    report("Removing the project.");
    try {
      await removeServices(removal, report);
      const kept = removal.deletesData ? await deleteData(removal, report) : [];
      const note = kept.length ? ` These volumes changed after the plan, and were kept: ${kept.join(", ")}.` : "";
      show("succeeded", note ? "odd" : "good", `Project ${removal.namespace} was removed.${note}`);
      onRemoved?.();
    } catch (error) {
      show("failed", "bad", `The removal of ${removal.namespace} is incomplete: ${describe(error)}`);
    }
    removeEventListener("beforeunload", warnBeforeLeaving);
  }

  run();
  return { element };
}

async function removeServices({ path, plan }, report) {
  for (;;) {
    const { workloads = [], canContinue } = await call("POST", path, { body: { dryRun: true } });
    if (!workloads.length) return;
    report(`Waiting for ${workloads.join(", ")} to stop.`);
    if (canContinue) await call("POST", path, { body: { planRevision: plan.header.revision } });
    await new Promise((resolve) => { setTimeout(resolve, POLL_MS); });
  }
}

// Volumes are selected by ID, so only the volumes that the plan has listed can be deleted. Return the names of the
// remaining volumes of the project.
async function deleteData({ namespace, path, plan, key }, report) {
  const remove = (target, step) => call("DELETE", target, { headers: { "Idempotency-Key": `${key}-${step}` } });
  for (const [index, [name, id]] of Object.entries(plan.volumes ?? {}).entries()) {
    report(`Deleting volume ${name}.`);
    await remove(`/v1/volumes/${namespace}/${encodeURIComponent(name)}${query({ id })}`, index).catch((error) => {
      if (error.code !== "not-found") throw error;
    });
  }
  await remove(`/v1/releases/${namespace}`, "releases");
  const { volumes } = await call("POST", path, { body: { planRevision: plan.header.revision, deleteSource: true } });
  return Object.keys(volumes ?? {}).sort();
}
