// The page of one volume: its running operations, backups, standby, snapshots and copies.

import { get } from "../api.js";
import { h } from "../dom.js";
import { heading } from "../facts.js";
import { bytes, moment } from "../format.js";
import { detail, factList, link, progressNotice, sentence, stack, warnings } from "../operations/elements.js";
import { liveStatus } from "../operations/status_view.js";
import { Table } from "../table.js";
import { badge, buttonRow, emptyState, notice, panel } from "../ui/components.js";
import { actionButton } from "./actions.js";
import {
  canUndo, findPolicy, findVolume, formatVolume, hasUsableData, listBackups, listPeriods, listVolumes, readBackups,
} from "./queries.js";
import * as status from "./status.js";

export function volumePage(context, { namespace, name }) {
  const offer = (id, options, selection) => actionButton(context, id, { namespace, name, ...selection }, options);
  const snapshots = snapshotSection({ namespace, name }, offer);
  const label = h("span", {}, formatVolume(name));
  const load = (signal) => Promise.all([listVolumes(namespace, signal), readBackups({ namespace, name }, signal)]);
  const content = liveStatus(load, ([volumes, backups]) => {
    const { repositories, policies } = backups;
    const volume = findVolume(volumes, name);
    const copies = volumes.filter((other) => other.name === name && other.state === "COPY");
    label.textContent = formatVolume(name);
    snapshots.setVisible(hasUsableData(volume));
    if (!volume && !copies.length && !repositories.length) return emptyState(`Volume ${name} does not exist.`);
    const mayProtect = !volume?.drive && !context.store.findPreview(namespace);
    return [
      volume ? summary(volume, copies, offer) : notice("odd", "This volume has no current data."),
      mayProtect && backupPanel(volume, backups, findPolicy(policies, name), offer),
      volume && mayProtect && standbyPanel(volume, offer),
      copies.length > 0 && copyPanel(volume, copies, offer),
    ];
  });
  const trail = [link(namespace, "projects", namespace), link("Volumes", "projects", namespace, "volumes")];
  const element = h("div", { class: "page" }, heading(label, ...trail), content.element, snapshots.element);
  function end() {
    content.end();
    snapshots.setVisible(false);
  }
  return { title: `Volume ${namespace}/${formatVolume(name)}`, element, end };
}

function summary(volume, copies, offer) {
  const { restore, taskIds } = volume;
  const isRestored = restore?.phase === "RESTORE_PHASE_COMPLETED";
  const isUndone = restore?.phase === "RESTORE_PHASE_UNDONE";
  return [
    h("div", { class: "card stack" }, factList(
      ["State", status.volumeBadge(volume)],
      ["Location", volume.drive || (volume.nodeId && link(volume.nodeId, "nodes", volume.nodeId))],
      ["Used by", taskIds.length ? taskIds.map((id) => h("div", {}, link(id, "tasks", id))) : "No container"],
      ["Last restore", (isRestored || isUndone) && describeLastRestore(restore, isUndone)]),
    canUndo(volume, copies) && buttonRow(offer("undoRestore"))),
    isRestored && restore.message && warnings([`the restore was not undone: ${restore.message}`]),
    restore && !isRestored && !isUndone && restoreNotice(restore, offer),
    volume.switch && switchNotice(volume.switch),
    volume.move && moveNotice(volume.move),
    volume.failovers.length > 0 && notice("odd", stack(
      volume.failovers.map((failover) => h("p", {}, status.describeFailover(failover))),
      buttonRow(offer("acknowledge")))),
  ];
}

function describeLastRestore({ source, switchedAtMs }, isUndone) {
  const time = moment(Number(switchedAtMs));
  if (isUndone) return time ? `Undone at ${time}` : "Undone";
  return [`Restored ${status.describeOrigin(source)}`, detail(time && `In use since ${time}`)];
}

function restoreNotice(restore, offer) {
  if (restore.phase !== "RESTORE_PHASE_FAILED") {
    const options = restore.phase === "RESTORE_PHASE_UNDOING" ? { text: "Cancel undo" } : {};
    return [status.restoreProgress([restore]), buttonRow(offer("cancelRestore", options))];
  }
  const message = h("p", {}, sentence(`the last restore did not complete: ${restore.message}`));
  return notice("odd", stack(message, buttonRow(offer("cancelRestore", { text: "Dismiss" }))));
}

function switchNotice(volumeSwitch) {
  if (volumeSwitch.phase === "SWITCH_PHASE_COMPLETED") return null;
  if (volumeSwitch.phase !== "SWITCH_PHASE_FAILED") return status.switchProgress(volumeSwitch);
  return warnings([`the last ${status.switchNoun(volumeSwitch)} failed: ${volumeSwitch.message}`]);
}

function moveNotice({ fault, nodeId, copiedBytes, sizeBytes }) {
  if (fault) return warnings([`the last move failed: ${fault}`]);
  return progressNotice(`moving to node ${nodeId}`, copiedBytes, sizeBytes);
}

function backupPanel(volume, { repositories, pendingVolumes = [] }, policy, offer) {
  const periods = listPeriods(repositories);
  const backups = listBackups(repositories);
  const running = repositories.flatMap(status.listOperations)
    .filter(([, { phase, requested, completed }]) => phase || Number(requested) > Number(completed));
  const actions = [
    hasUsableData(volume) && offer("backUp", { kind: "primary" }),
    volume?.state !== "RESTORING" && backups.some((backup) => backup.restorable) && offer("restore"),
    volume?.lastBackupAtMs && offer("verify"),
    volume && offer("enableBackups", policy?.enabled ? { text: "Backup settings" } : {}),
    volume && policy?.enabled && offer("disableBackups"),
  ];
  return panel({ title: "Backups", description: !policy?.enabled && "No backups are scheduled.", actions },
    policy?.enabled && describePolicy(volume, policy, repositories, pendingVolumes[0]),
    periods.length > 0 && factList(["Restorable times",
      periods.map((period) => h("div", {}, `Any second ${status.describePeriod(period)}`))]),
    warnings(status.listBackupErrors(repositories)),
    warnings([...new Set(repositories.map((info) => info.targetWarning))].filter(Boolean)),
    running.map(([noun, operation]) => status.operationProgress(noun, operation)),
    backupTable(backups, offer));
}

function describePolicy(volume, policy, repositories, pending) {
  const active = repositories.find((info) => info.state === "ACTIVE");
  const target = active?.repository.target ?? pending?.target;
  const nextMs = Number(active?.nextBackupAtMs);
  const next = nextMs > Date.now() ? moment(nextMs) : "Due now";
  const skipReason = status.findSkipReason(repositories);
  const schedule = [
    active ? status.describeActiveSchedule(active) : status.describeSchedule(policy),
    detail(active?.scheduleReason && sentence(`it is not hourly, because ${active.scheduleReason}`)),
  ];
  return [
    factList(
      ["Settings", policy.isDefault && "Default"],
      ["Schedule", schedule],
      ["Next backup", pending ? "When the volume's services have settled" : nextMs && next],
      ["Target", target && status.describeTarget(target)],
      ["Retention", status.describeRetention(policy)]),
    status.isOnOwnNode(volume, target) && notice("odd", "The backups are on the same server as the volume, so they ",
      "do not survive the loss of that server. An admin can add a target under Settings > Backups."),
    warnings(skipReason ? [`the last backup was skipped: ${skipReason}`] : []),
  ];
}

function backupTimeCell({ capturedAtMs, unchangedUntilMs, origin, expiresAtMs }) {
  return [
    moment(capturedAtMs),
    detail(Number(unchangedUntilMs) && `Unchanged until ${moment(unchangedUntilMs)}`),
    detail(origin && `From ${origin}`),
    detail(Number(expiresAtMs) && `Kept until ${moment(expiresAtMs)}`),
  ];
}

function backupStateCell(backup) {
  return [
    status.backupBadge(backup),
    backup.warning && [" ", badge("may lack writes", "odd"), detail(sentence(backup.warning))],
    detail(backup.damage),
  ];
}

function backupTable(rows, offer) {
  const columns = [
    { title: "Time", cell: backupTimeCell },
    { title: "ID", cell: (backup) => h("code", {}, status.shortId(backup.id)) },
    { title: "Size", kind: "number", cell: (backup) => bytes(backup.sizeBytes) },
    { title: "State", cell: backupStateCell },
    { title: "Target", cell: (backup) => status.describeTarget(backup.target) },
    { title: "Actions", kind: "controls", cell: ({ id, restorable }) => restorable && offer("restore", {}, { id }) },
  ];
  return new Table({
    name: "Backups", columns, rows, keyOf: ({ id }) => id, empty: "This volume has no backups.",
  }).element;
}

function standbyPanel(volume, offer) {
  const { standby, protection } = volume;
  if (!protection) {
    const description = "This volume has no standby, which is a copy on another node that takes over after a failure.";
    return panel({ title: "Standby", description, actions: [hasUsableData(volume) && offer("protect")] });
  }
  const canFailOver = ["OFFLINE", "LOST"].includes(volume.state) || standby?.state === "PRIMARY_DOWN";
  const actions = [
    canFailOver && offer("failOver", { kind: "danger" }),
    offer("protect", { text: "Standby settings" }),
    offer("unprotect"),
  ];
  return panel({ title: "Standby", actions }, standby && h("div", { class: "card stack" },
    factList(
      ["State", status.standbyBadge(standby)],
      ["Node", standby.nodeId],
      ["Lag", `${status.describeLag(standby)} (limit: ${protection.maxLagS} s)`],
      ["Failover", protection.failover === "FAILOVER_MODE_AUTO" ? "Automatic" : "Manual"],
      ["Updated", `Every ${protection.intervalS} s`],
      ["Together with", standby.group.filter((name) => name !== volume.name).map(formatVolume).join(", ")]),
    detail(sentence(standby.message))));
}

function copyPanel(volume, rows, offer) {
  const buildButtons = ({ id, nodeId, state }) => [
    canUndo(volume, [{ id, state }]) ? offer("undoRestore") : offer("adopt", {}, { id, nodeId }),
    offer("deleteCopy", { kind: "danger" }, { id, nodeId }),
  ];
  const columns = [
    { title: "ID", cell: (copy) => h("code", {}, copy.id) },
    { title: "Contents", cell: (copy) => describeCopy(volume, copy) },
    { title: "Node", cell: (copy) => copy.nodeId },
    { title: "Actions", kind: "controls", cell: buildButtons },
  ];
  const description = "A restore, revert or failover keeps the replaced data as a copy until you delete it.";
  return panel({ title: "Copies", description }, new Table({ name: "Copies", columns, rows }).element);
}

// A volume records only its last restore and its unacknowledged failovers, so the origin of other copies is unknown.
function describeCopy(volume, { id, createdAtMs, snapshotNumber, expiresAtMs }) {
  if (snapshotNumber) {
    return [`The data that a rollback has replaced, which is snapshot ${snapshotNumber}`,
      detail(expiresAtMs && `It expires at ${moment(expiresAtMs)}.`)];
  }
  const failover = volume?.failovers.find(({ displacedId }) => displacedId === id);
  if (failover) {
    return [`The data until the failover at ${moment(failover.completedAtMs)}`,
      detail(`Only this copy has the writes after ${moment(failover.capturedAtMs)}.`)];
  }
  if (id === volume?.restore?.displacedId) return describeDisplacedCopy(volume.restore);
  const since = Number(createdAtMs) > 0 && `, written from ${moment(createdAtMs)} onward`;
  return ["Earlier data of this volume", since,
    detail("The time of its last write is unknown. It may have writes that are in no backup.")];
}

function describeDisplacedCopy({ phase, switchedAtMs }) {
  const time = Number(switchedAtMs) ? ` at ${moment(switchedAtMs)}` : "";
  if (phase === "RESTORE_PHASE_UNDONE") {
    return [`The restored data until the undo${time}`, detail("It has the writes between the restore and its undo.")];
  }
  return [`The data until the restore${time}`, detail("It has the writes that the restore has undone.")];
}

// The snapshots are polled separately and less often, because each read queries the volume's node.
function snapshotSection({ namespace, name }, offer) {
  const path = `/v1/volumes/${encodeURIComponent(namespace)}/${encodeURIComponent(name)}/snapshots`;
  const columns = [
    { title: "Snapshot", cell: (snapshot) => snapshot.number },
    { title: "Time", cell: (snapshot) => moment(snapshot.capturedAtMs) },
    { title: "Taken before", cell: (snapshot) => snapshot.label },
    { title: "Actions", kind: "controls", cell: ({ number }) => offer("revert", {}, { number }) },
  ];
  const empty = "There are no snapshots. A release that may migrate the data creates a snapshot. "
    + "Snapshots do not move with the volume to another node.";
  const render = ({ snapshots }) => new Table({ name: "Snapshots", columns, rows: snapshots.reverse(), empty }).element;
  const element = h("div", { hidden: true });
  let list = null;
  function setVisible(isVisible) {
    if (isVisible !== element.hidden) return;
    element.hidden = !isVisible;
    list?.end();
    if (!isVisible) return;
    list = liveStatus((signal) => get(path, {}, { signal }), render, { everyMs: 10_000 });
    element.replaceChildren(panel({ title: "Snapshots" }, list.element));
  }
  return { element, setVisible };
}
