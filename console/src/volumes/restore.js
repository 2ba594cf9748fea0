// Restore a volume: select a backup, confirm the coordinator's plan, and follow the restore to its result.

import { listWorkloads } from "../changes/workloads.js";
import { ask, showInfo } from "../dialog.js";
import { h } from "../dom.js";
import { bytes, moment } from "../format.js";
import { factList, stack, warnings } from "../operations/elements.js";
import { callMethod, concurrentEdit, createWriter, rejection } from "../operations/requests.js";
import { failed, followProgress, pending, prepare, succeeded } from "../operations/steps.js";
import { notice } from "../ui/components.js";
import { VOLUME_ACTIONS } from "./actions.js";
import { createVolumeWriter, hasUsableData, listBackups, listVolumes, readBackups, readVolume } from "./queries.js";
import { joinNames, joinTasks, restoreProgress, shortId } from "./status.js";

export function openRestore(context, { namespace, name, id }) {
  const title = `Restore ${namespace}/${name}`;
  async function loadBackups() {
    const { repositories } = await readBackups({ namespace, name });
    const backups = listBackups(repositories).filter((backup) => backup.restorable);
    if (!backups.length) throw rejection(`Volume ${name} has no backup that can be restored.`);
    return backups;
  }
  async function run(selection) {
    // The idempotency key already prevents an accidental repetition, so `again` is always set.
    const request = { namespace, name, ...selection, again: true };
    const volumes = await listVolumes(namespace);
    const plan = await callMethod(VOLUME_ACTIONS.restore.method, { ...request, dryRun: true });
    if (plan.unchanged) followRestore(title, namespace, plan.order);
    else confirmRestore(title, request, plan, volumes);
  }
  prepare(title, loadBackups, (backups) =>
    ask({ title, fields: buildFields(backups, id), verb: "Review changes", run }));
}

function buildFields(backups, selectedId) {
  const options = backups.map(({ id, capturedAtMs, sizeBytes, state, origin }) =>
    [id, [moment(capturedAtMs), bytes(sizeBytes), state, origin].filter(Boolean).join(" · ")]);
  const value = selectedId ?? backups.find((backup) => !backup.checkFailed && backup.state !== "unconfirmed")?.id;
  return [
    { name: "id", label: "Backup", type: "select", options, value },
    {
      name: "newName", label: "Restore as a new volume (optional)", required: false,
      hint: "Enter a name to leave the current volume and its tasks unchanged.",
    },
    { name: "only", type: "checkbox", label: "Skip the volumes that were captured together with this volume" },
  ];
}

function confirmRestore(title, request, plan, volumes) {
  const { namespace, name, newName } = request;
  const write = createVolumeWriter(VOLUME_ACTIONS.restore, { namespace, name: newName || name }, volumes);
  const replaced = plan.volumes.filter((volume) => volume.nodeId && volume.id);
  const capturedAt = moment(plan.volumes[0].restore.source.capturedAtMs);
  const content = stack(
    plan.volumes.map(describeSource),
    factList(["Restarted tasks", joinTasks(plan.volumes) || "None"]),
    replaced.length > 0 && notice("odd", `All writes to ${joinNames(replaced)} after ${capturedAt} will be undone.`,
      replaced.every(hasUsableData) && " The current data is kept as a copy until you delete it."),
    warnings(plan.warnings));
  const run = async () => followRestore(title, namespace, (await write(request)).order);
  ask({ title, content, verb: "Restore", danger: replaced.length > 0, run });
}

function describeSource({ name, restore: { source, nodeId } }) {
  return h("p", {}, "Volume ", h("strong", {}, name), ` will be restored${nodeId && ` on node ${nodeId}`} from backup `,
    `${shortId(source.snapshotId)} of ${moment(source.capturedAtMs)} (${bytes(source.sizeBytes)}).`);
}

function followRestore(title, namespace, order) {
  followProgress(title, async (signal) => {
    const volumes = (await listVolumes(namespace, signal)).filter((volume) => volume.restore?.order === order);
    if (!volumes.length) return failed("the restore was canceled, or a later request has changed the volume");
    const { phase, message } = volumes[0].restore;
    if (phase === "RESTORE_PHASE_FAILED") return failed(`the restore failed, and the volume is unchanged: ${message}`);
    if (phase === "RESTORE_PHASE_COMPLETED") return describeStartup(volumes, await listWorkloads(namespace));
    return pending(restoreProgress(volumes.map((volume) => volume.restore)));
  });
}

// A restore has succeeded only when the workloads run with the restored data.
function describeStartup(volumes, workloads) {
  const names = new Set(volumes.map(({ name }) => name.replace(/\.\d+$/, "")));
  const isUser = ({ record }) => !Number(record.deletedAtMs) && record.spec.volumes
    .some((mount) => mount.persistent && names.has(mount.claim || `${record.name}.${mount.name}`));
  const isReady = ({ summary }) =>
    summary.state === "SCHEDULED" || Number(summary.ready) + Number(summary.completed) >= Number(summary.desired);
  const unready = workloads.filter((workload) => isUser(workload) && !isReady(workload));
  if (!unready.length) return succeeded(`the data of ${joinNames(volumes)} was restored`);
  const subject = joinNames(unready.map(({ record }) => record));
  if (unready.some(({ summary }) => summary.state === "FAILED")) {
    return failed(`the restored data is in place, but ${subject} did not start; the logs show why`);
  }
  return pending(h("p", {}, `The restored data is in place. Waiting for ${subject} to start.`));
}

export function openCancel(context, { namespace, name }) {
  const title = `Restore of ${namespace}/${name}`;
  const write = createWriter(VOLUME_ACTIONS.cancelRestore.method);
  const readRestore = async () => (await readVolume({ namespace, name }))?.restore;
  prepare(title, readRestore, (restore) => ask({
    title,
    text: "Any downloaded data is discarded. The volume's data does not change, and the backup is kept.",
    verb: restore?.phase === "RESTORE_PHASE_FAILED" ? "Dismiss" : "Stop the restore",
    async run() {
      // The volume's revision changes with the progress, so it cannot identify the restore.
      const current = await readRestore();
      if (current && current.order !== restore?.order) throw concurrentEdit(`Volume ${name}`);
      const { canceled } = await write({ namespace, name });
      showInfo(title, h("p", {}, canceled ? "The restore was discarded." : "The restore had already ended."));
    },
  }));
}
