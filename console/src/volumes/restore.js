// Restore a volume or undo its restore: confirm the coordinator's plan, and follow the operation to its result.

import { listWorkloads } from "../changes/workloads.js";
import { ask, showInfo } from "../dialog.js";
import { h } from "../dom.js";
import { bytes } from "../format.js";
import { factList, stack, warnings } from "../operations/elements.js";
import { callMethod, concurrentEdit, createWriter, rejection } from "../operations/requests.js";
import { failed, followProgress, pending, prepare, succeeded } from "../operations/steps.js";
import { zonedMoment } from "../time_zone.js";
import { buttonRow, notice, timeAgo } from "../ui/components.js";
import { actionButton, VOLUME_ACTIONS } from "./actions.js";
import {
  canUndo, createVolumeWriter, findVolume, formatVolume, hasUsableData, listBackups, listVolumes, readBackups,
  readVolume,
} from "./queries.js";
import { RestoreForm } from "./restore_form.js";
import { describeOrigin, joinNames, joinTasks, restoreProgress } from "./status.js";

const UNDO_PHASES = ["RESTORE_PHASE_UNDOING", "RESTORE_PHASE_UNDONE"];

export function openRestore(context, subject) {
  const { namespace, name } = subject;
  const title = `Restore ${namespace}/${formatVolume(name)}`;
  async function loadForm() {
    const [volumes, { repositories }] = await Promise.all([listVolumes(namespace), readBackups(subject)]);
    if (!listBackups(repositories).some((backup) => backup.restorable)) {
      throw rejection(`Volume ${formatVolume(name)} has no backup that can be restored.`);
    }
    return new RestoreForm(context, subject, volumes, repositories);
  }
  function showForm(form) {
    ask({ title, content: form.elements, verb: "Review changes", run: () => review(form) });
    form.focus();
  }
  async function review(form) {
    // The idempotency key already prevents an accidental repetition, so `again` is always set.
    const request = { namespace, name, ...form.read(), again: true };
    const volumes = await listVolumes(namespace);
    const plan = await callMethod(VOLUME_ACTIONS.restore.method, { ...request, dryRun: true });
    const target = { namespace, name: request.newName || name };
    const follow = (response) => followRestore(context, title, target, response);
    if (plan.unchanged) return follow(plan);
    const write = createVolumeWriter(VOLUME_ACTIONS.restore, target, volumes);
    return ask({
      title,
      ...describeRestore(plan),
      verb: "Restore",
      onBack: () => showForm(form),
      run: () => write(pinSource(request, plan)).then(follow),
    });
  }
  prepare(title, loadForm, showForm);
}

// A newer backup may finish during the review.
function pinSource(request, plan) {
  const { walStreamId, snapshotId } = plan.volumes[0].restore.source;
  return walStreamId ? request : { ...request, id: snapshotId, atMs: 0, excludedUs: 0 };
}

function describeRestore(plan) {
  const replaced = plan.volumes.filter((volume) => volume.nodeId && volume.id);
  const { capturedAtMs } = plan.volumes[0].restore.source;
  const content = stack(
    plan.volumes.map(describeSource),
    factList(["Data from", timeAgo(capturedAtMs)], ["Restarted containers", joinTasks(plan.volumes) || "None"]),
    replaced.length > 0 && notice("odd",
      `All writes to ${joinNames(replaced)} after ${zonedMoment(capturedAtMs)} will be undone.`,
      replaced.every(hasUsableData) && " The current data is kept as a copy, so you can undo the restore."),
    warnings(plan.warnings));
  return { content, danger: replaced.length > 0 };
}

function describeSource({ name, restore: { source, nodeId } }) {
  return h("p", {}, "Volume ", h("strong", {}, formatVolume(name)),
    ` will be restored${nodeId && ` on node ${nodeId}`} `,
    `${describeOrigin(source, zonedMoment)} (${bytes(source.sizeBytes)}).`);
}

function followRestore(context, title, { namespace, name }, { order, mismatches }) {
  followProgress(title, async (signal) => {
    const listed = await listVolumes(namespace, signal);
    const volumes = listed.filter((volume) => volume.restore?.order === order);
    if (!volumes.length || UNDO_PHASES.includes(volumes[0].restore.phase)) {
      return failed("the restore was canceled, or a later request has changed the volume");
    }
    const { phase, message, source } = volumes[0].restore;
    if (phase === "RESTORE_PHASE_FAILED") return failed(`the restore failed, and the volume is unchanged: ${message}`);
    if (phase !== "RESTORE_PHASE_COMPLETED") return pending(restoreProgress(volumes.map((volume) => volume.restore)));
    const result = `the data of ${joinNames(volumes)} was restored ${describeOrigin(source, zonedMoment)}`;
    const undo = canUndo(findVolume(listed, name), listed) && actionButton(context, "undoRestore", { namespace, name });
    return describeStartup(volumes, await listWorkloads(namespace), result, warnings(mismatches), buttonRow(undo));
  });
}

export function openUndo(context, { namespace, name }) {
  const title = `Undo the restore of ${namespace}/${formatVolume(name)}`;
  const follow = (response) => followUndo(title, { namespace, name }, response);
  const loadPlan = (only) => callMethod(VOLUME_ACTIONS.undoRestore.method, { namespace, name, only, dryRun: true });
  function review(volumes, plan, only) {
    if (plan.unchanged) return follow(plan);
    const write = createVolumeWriter(VOLUME_ACTIONS.undoRestore, { namespace, name }, volumes);
    const run = () => write({ only }).then(follow);
    return ask({ title, content: describeUndo(plan), verb: "Undo restore", danger: true, run });
  }
  prepare(title, () => listVolumes(namespace), (volumes) => {
    const order = findVolume(volumes, name)?.restore?.order;
    const others = volumes.filter(({ name: otherName, restore }) =>
      otherName !== name && restore?.phase === "RESTORE_PHASE_COMPLETED" && restore.order === order);
    if (!others.length) return prepare(title, () => loadPlan(false), (plan) => review(volumes, plan, false));
    return ask({
      title,
      text: `Volume ${formatVolume(name)} was restored together with ${joinNames(others)}, `
        + "so they are switched back together.",
      fields: [{ name: "only", type: "checkbox", label: "Only this volume" }],
      verb: "Review changes",
      run: async ({ only }) => review(volumes, await loadPlan(only), only),
    });
  });
}

function describeUndo({ volumes, warnings: messages }) {
  const switchedAtMs = Number(volumes[0].restore.switchedAtMs);
  return stack(
    h("p", {}, `The data from before the restore returns to ${joinNames(volumes)}.`),
    factList(["Restarted containers", joinTasks(volumes) || "None"]),
    notice("odd", `All writes since the restore${switchedAtMs ? ` at ${zonedMoment(switchedAtMs)}` : ""} will be `,
      "undone. The current data is kept as a copy until you delete it."),
    warnings(messages));
}

function followUndo(title, { namespace, name }, { order, mismatches }) {
  followProgress(title, async (signal) => {
    const restored = (await listVolumes(namespace, signal)).filter((volume) => volume.restore?.order === order);
    const restore = findVolume(restored, name)?.restore;
    if (!UNDO_PHASES.includes(restore?.phase)) {
      return failed(`the restore was not undone: ${restore?.message || "a later request has changed the volume"}`);
    }
    if (restore.phase === "RESTORE_PHASE_UNDOING") return pending(restoreProgress([restore]));
    const volumes = restored.filter((volume) => volume.restore.phase === "RESTORE_PHASE_UNDONE");
    const result = `the restore of ${joinNames(volumes)} was undone`;
    return describeStartup(volumes, await listWorkloads(namespace), result, warnings(mismatches));
  });
}

// A restore or an undo has succeeded only when the workloads run with the data.
function describeStartup(volumes, workloads, result, ...notes) {
  const names = new Set(volumes.map(({ name }) => name.replace(/\.\d+$/, "")));
  const isUser = ({ record }) => !Number(record.deletedAtMs) && record.spec.volumes
    .some((mount) => mount.persistent && names.has(mount.claim || `${record.name}.${mount.name}`));
  const isReady = ({ summary }) =>
    summary.state === "SCHEDULED" || Number(summary.ready) + Number(summary.completed) >= Number(summary.desired);
  const unready = workloads.filter((workload) => isUser(workload) && !isReady(workload));
  if (!unready.length) return succeeded(result, notes);
  const subject = joinNames(unready.map(({ record }) => record));
  if (unready.some(({ summary }) => summary.state === "FAILED")) {
    return failed(`the data is in place, but ${subject} did not start; the logs show why`, notes);
  }
  return pending(h("p", {}, `The data is in place. Waiting for ${subject} to start.`), notes);
}

export function openCancel(context, { namespace, name }) {
  const title = `Restore of ${namespace}/${formatVolume(name)}`;
  const write = createWriter(VOLUME_ACTIONS.cancelRestore.method);
  const readRestore = async () => (await readVolume({ namespace, name }))?.restore;
  prepare(title, readRestore, (restore) => ask({
    title,
    ...describeCancellation(restore),
    async run() {
      // The volume's revision changes with the progress, so it cannot identify the restore.
      const current = await readRestore();
      if (current && current.order !== restore?.order) throw concurrentEdit(`Volume ${formatVolume(name)}`);
      const { canceled } = await write({ namespace, name });
      showInfo(title, h("p", {}, canceled ? "The request was discarded." : "The request had already ended."));
    },
  }));
}

function describeCancellation(restore) {
  if (restore?.phase === "RESTORE_PHASE_UNDOING") {
    return { text: "The volume keeps the restored data, and its containers start again.", verb: "Stop the undo" };
  }
  return {
    text: "Any downloaded data is discarded. The volume's data does not change, and the backup is kept.",
    verb: restore?.phase === "RESTORE_PHASE_FAILED" ? "Dismiss" : "Stop the restore",
  };
}
