// Dialogs that roll a Compose project back to a release, or a single workload back to a revision.

import { call, get } from "../api.js";
import { openChangeDialog } from "../changes/change_dialog.js";
import { toComposeKey } from "../changes/compose_keys.js";
import { noticeList, workloadPlan } from "../changes/plan.js";
import { DATA_ROLLBACK_OPERATION } from "../changes/release_failure.js";
import { liveRollout } from "../changes/rollout.js";
import { getServiceName, isComposeService, listWorkloads, pathOf } from "../changes/workloads.js";
import { h } from "../dom.js";
import { button, buttonRow } from "../ui/components.js";
import { describeData, followDataRollback, hasPoint } from "./data_rollback.js";

const DATA_NOTE = "The data in volumes is not rolled back.";
// The plan of a rollback with data queries the nodes.
const DATA_PLAN_OPTIONS = { timeoutS: 25 };

// `number` is the release to restore, and defaults to the last healthy release. `newest` is the release that the user
// wants to undo. `withData` also restores the data that the release last had.
export function openRollback(context, { namespace, number = 0, newest = 0, withData = false }) {
  const loadPlan = () => planRollback(context, { namespace, number, newest, withData });
  return openChangeDialog({ title: `Roll back ${namespace}${withData ? " with its data" : ""}`, loadPlan });
}

// Restore the code and the data from before the release that the project's data warning names.
export function openDataRepair(context, { namespace }) {
  async function loadPlan() {
    const number = Number((await get(historyPath(namespace))).dataWarning?.targetNumber);
    if (!number) return { content: h("p", {}, "The project has no data that a rollback would repair.") };
    return planRollback(context, { namespace, number, newest: 0, withData: true });
  }
  return openChangeDialog({ title: `Roll back ${namespace} with its data`, loadPlan });
}

// `generation` is the template to restore, and defaults to the last template that was rolled out completely.
export function openUndo(context, { namespace, name, generation = 0 }) {
  const loadPlan = () => planUndo(context, { namespace, name }, generation);
  return openChangeDialog({ title: `Roll back ${namespace}/${name}`, loadPlan });
}

function historyPath(namespace) {
  return `/v1/releases/${encodeURIComponent(namespace)}`;
}

async function planRollback(context, { namespace, number, newest, withData }) {
  const path = `${historyPath(namespace)}/${withData ? "restore-with-data" : "restore"}`;
  const [plan, deployed, { releases }] = await Promise.all([
    call("POST", path, { body: { number, ifNewestNumber: newest, dryRun: true }, ...(withData && DATA_PLAN_OPTIONS) }),
    listWorkloads(namespace),
    get(historyPath(namespace)),
  ]);
  const { restoredNumber, replacedNumber, volumeChanges, risks = [] } = plan;
  const hasRisks = volumeChanges.length + risks.length > 0;
  const offer = !withData && dataOffer(context, namespace, plan, releases);
  if (!Number(plan.number) && !plan.workloads.length) {
    return { content: [h("p", {}, `The project already matches release ${restoredNumber}.`), offer] };
  }
  const body = { number: restoredNumber, ifNewestNumber: replacedNumber, acceptedVolumeChanges: volumeChanges };
  return {
    content: describeRollback(plan, offer),
    verb: withData ? "Roll back with data" : "Roll back",
    danger: hasRisks || withData, typedName: hasRisks ? namespace : null,
    request: { path, body },
    showResult: (result) => followRollback(context, namespace, result, deployed),
  };
}

// The data comes from the point of the first later release that may have changed it. `releases` has the newest first.
function dataOffer(context, namespace, { restoredNumber: number, replacedNumber: newest }, releases) {
  const later = releases.filter((release) => Number(release.number) > Number(number));
  const migration = later.findLast(({ restorePoint }, index) => restorePoint && (restorePoint.hasStarted || !index));
  if (!migration || !hasPoint(migration) || !context.access.may(DATA_ROLLBACK_OPERATION, namespace)) return null;
  const open = () => openRollback(context, { namespace, number, newest, withData: true });
  return buttonRow(button("Restore the data too", open));
}

function followRollback(context, namespace, result, deployed) {
  const workloads = listAwaited(result, deployed).map((workload) => ({ namespace, ...workload }));
  const followServices = () => liveRollout(context, { workloads, namespace, release: result.number, reversible: false });
  if (!result.data) return followServices();
  const undo = () => openRollback(context, { namespace, number: result.replacedNumber, withData: true });
  return followDataRollback(namespace, result.data, followServices, button("Undo", undo));
}

function describeRollback(plan, offer) {
  const { restoredNumber, replacedNumber, changes, volumeChanges, folderChanges, notes, risks = [] } = plan;
  const listValues = (service) => plan.fields?.filter((field) => field.service === service);
  const folders = folderChanges.map(({ name }) => `The writable folder ${name} keeps its current files.`);
  return [
    h("p", {}, `The project is at release ${replacedNumber}. Release ${restoredNumber} will be restored. `,
      plan.data ? "Its data is restored too." : DATA_NOTE),
    plan.data ? describeData(plan.data) : offer,
    changes.map(({ service, action, fields }) => workloadPlan({ fields: listValues(service) }, {
      title: service, action, isCompose: true,
      notes: [
        fields.length > 0 && `Restored settings: ${fields.map((field) => `\`${toComposeKey(field)}\``).join(", ")}`,
        action === "removed" && "Its persistent volumes are kept. All other files of its containers will be lost.",
      ],
    })),
    noticeList([...risks, ...volumeChanges, ...folders], "warning"),
    noticeList(notes.filter((note) => !risks.includes(note))),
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
    return { content: h("p", {}, `The service already uses generation ${taskGeneration}.`) };
  }
  return {
    content: [h("p", {}, `Generation ${taskGeneration} will be restored. ${DATA_NOTE}`), workloadPlan(plan)],
    verb: "Roll back",
    request: { path: `${path}/undo`, body: { toGeneration: taskGeneration }, revision },
    showResult: ({ workload }) => liveRollout(context, { workloads: [workload.record], reversible: false }),
  };
}
