// Dialogs that roll a Compose project back to a release, or a single workload back to a revision.

import { call, get } from "../api.js";
import { openChangeDialog } from "../changes/change_dialog.js";
import { noticeList, workloadPlan } from "../changes/plan.js";
import { liveRollout } from "../changes/rollout.js";
import { getServiceName, isComposeService, listWorkloads, pathOf } from "../changes/workloads.js";
import { h } from "../dom.js";
import { replaceCommands } from "../operations/requests.js";

const DATA_NOTE = "The data in volumes is not rolled back.";

// `number` is the release to restore, and defaults to the last healthy release. `newest` is the release that the user
// wants to undo.
export function openRollback(context, { namespace, number = 0, newest = 0 }) {
  const loadPlan = () => planRollback(context, namespace, number, newest);
  return openChangeDialog({ title: `Roll back ${namespace}`, loadPlan });
}

// `generation` is the template to restore, and defaults to the last template that was rolled out completely.
export function openUndo(context, { namespace, name, generation = 0 }) {
  const loadPlan = () => planUndo(context, { namespace, name }, generation);
  return openChangeDialog({ title: `Roll back ${namespace}/${name}`, loadPlan });
}

async function planRollback(context, namespace, number, newest) {
  const path = `/v1/releases/${encodeURIComponent(namespace)}/restore`;
  const [plan, deployed] = await Promise.all([
    call("POST", path, { body: { number, ifNewestNumber: newest, dryRun: true } }),
    listWorkloads(namespace),
  ]);
  const { restoredNumber, replacedNumber, volumeChanges, risks = [] } = plan;
  const danger = volumeChanges.length + risks.length > 0;
  if (!Number(plan.number) && !plan.workloads.length) {
    return { content: h("p", {}, `The project already matches release ${restoredNumber}.`) };
  }
  const body = { number: restoredNumber, ifNewestNumber: replacedNumber, acceptedVolumeChanges: volumeChanges };
  return {
    content: describeRollback(plan),
    verb: "Roll back", danger, typedName: danger ? namespace : null,
    request: { path, body },
    showResult: (result) => {
      const workloads = listAwaited(result, deployed).map((workload) => ({ namespace, ...workload }));
      return liveRollout(context, { workloads, namespace, release: result.number, reversible: false });
    },
  };
}

function describeRollback(plan) {
  const { restoredNumber, replacedNumber, changes, volumeChanges, folderChanges, notes, risks = [] } = plan;
  const listValues = (service) => plan.fields?.filter((field) => field.service === service);
  const folders = folderChanges.map(({ name }) => `The writable folder ${name} keeps its current files.`);
  return [
    h("p", {}, `The project is at release ${replacedNumber}. Release ${restoredNumber} will be restored. ${DATA_NOTE}`),
    changes.map(({ service, action, fields }) => workloadPlan({ fields: listValues(service) }, {
      title: service, action,
      notes: [
        fields.length > 0 && `Restored settings: ${fields.map((field) => `\`${field}\``).join(", ")}`,
        action === "removed" && "Its persistent volumes are kept. All other files of its tasks will be lost.",
      ],
    })),
    noticeList([...risks.map(replaceCommands), ...volumeChanges, ...folders], "warning"),
    noticeList(notes.filter((note) => !risks.includes(note)).map(replaceCommands)),
  ];
}

// The unchanged services are included, because the release is complete only when all of its services are running.
function listAwaited({ changes, workloads }, deployed) {
  const removedServices = changes.filter((change) => change.action === "removed").map((change) => change.service);
  const records = deployed.map(({ record }) => record).filter(isComposeService);
  const isRemoved = (record) => removedServices.includes(getServiceName(record)) || Number(record.deletedAtMs) > 0;
  const removed = records.filter(isRemoved).map((record) => record.name);
  const names = new Set([...workloads, ...records.map((record) => record.name)]);
  return [...names].map((name) => ({ name, removed: removed.includes(name) && !workloads.includes(name) }));
}

async function planUndo(context, target, toGeneration) {
  const path = `${pathOf(target)}/rollout`;
  const { plan, revision, taskGeneration } = await get(`${path}/plan`, { action: "ROLLOUT_ACTION_UNDO", toGeneration });
  if (plan.action === "unchanged") {
    return { content: h("p", {}, `The workload already uses generation ${taskGeneration}.`) };
  }
  return {
    content: [h("p", {}, `Generation ${taskGeneration} will be restored. ${DATA_NOTE}`), workloadPlan(plan)],
    verb: "Roll back",
    request: { path: `${path}/undo`, body: { toGeneration: taskGeneration }, revision },
    showResult: ({ workload }) => liveRollout(context, { workloads: [workload.record], reversible: false }),
  };
}
