// The volumes of a project, including volumes of which only backups, copies or deleted data remain.

import { get } from "../api.js";
import { count, moment } from "../format.js";
import { detail, link } from "../operations/elements.js";
import { liveStatus } from "../operations/status_view.js";
import { Table } from "../table.js";
import { badge, panel, timeAgo } from "../ui/components.js";
import { actionButton } from "./actions.js";
import {
  findPolicy, findVolume, formatVolume, hasUsableData, listBackups, listVolumes, readBackups,
} from "./queries.js";
import { describeLag, findSkipReason, isOnOwnNode, listBackupErrors, standbyBadge, volumeBadge } from "./status.js";

export function volumesTab(context, { namespace }) {
  const load = (signal) => Promise.all([
    listVolumes(namespace, signal),
    readBackups({ namespace }, signal),
    get("/v1/volumes", { namespace, deleted: true }, { signal }),
  ]);
  const { element, end } = liveStatus(load, ([volumes, backups, deleted]) => {
    const isEnabled = findPolicy(backups.policies, "")?.enabled;
    const text = isEnabled ? "Backup settings" : "Enable backups";
    const actions = context.store.findPreview(namespace) ? [] : [
      actionButton(context, "enableBackups", { namespace, name: "" }, { text }),
      isEnabled && actionButton(context, "disableBackups", { namespace, name: "" }),
    ];
    return [
      panel({ title: "Volumes", actions }, volumeTable(context, namespace, buildRows(namespace, volumes, backups))),
      deleted.volumes.length > 0 && deletedPanel(context, deleted.volumes),
    ];
  });
  return { title: "Volumes", element, end };
}

function buildRows(namespace, volumes, { repositories, policies, pendingVolumes = [] }) {
  const names = [...volumes.map((volume) => volume.name), ...repositories.map((info) => info.repository.volume)];
  return [...new Set(names)].sort().map((name) => ({
    namespace,
    name,
    volume: findVolume(volumes, name),
    copyCount: volumes.filter((volume) => volume.name === name && volume.state === "COPY").length,
    policy: findPolicy(policies, name),
    isPending: pendingVolumes.some((pending) => pending.name === name),
    repositories: repositories.filter((info) => info.repository.volume === name),
  }));
}

function volumeTable(context, namespace, rows) {
  const columns = [
    { title: "Volume", cell: ({ name }) => link(formatVolume(name), "volumes", namespace, name) },
    { title: "State", cell: stateCell },
    { title: "Location", cell: ({ volume }) => volume?.drive || volume?.nodeId },
  ];
  if (!context.store.findPreview(namespace)) columns.push(
    { title: "Last backup", cell: backupCell },
    { title: "Standby", cell: ({ volume }) => (volume?.standby ? standbyCell(volume.standby) : detail("None")) },
    { title: "Actions", kind: "controls", cell: (row) => buildButtons(context, row) },
  );
  return new Table({ name: "Volumes", columns, rows, empty: "This project has no persistent volumes." }).element;
}

function stateCell({ volume, copyCount }) {
  return [
    volume ? volumeBadge(volume) : badge("no current data", "idle"),
    detail(volume?.restore?.phase === "RESTORE_PHASE_FAILED" && "The last restore did not complete"),
    detail(volume?.failovers.length && "Failed over"),
    detail(copyCount && count(copyCount, "copy", "copies")),
  ];
}

function backupCell({ volume, policy, isPending, repositories }) {
  if (volume?.drive) return detail("Network drives are not backed up");
  if (!volume) return timeAgo(listBackups(repositories).find((backup) => backup.restorable)?.capturedAtMs);
  // A project's default backups omit some volumes, such as restored copies.
  const hasDefaults = isPending || repositories.some(({ state }) => state === "ACTIVE");
  const isScheduled = policy?.isDefault ? hasDefaults : policy?.enabled;
  const missing = isPending ? badge("pending", "busy")
    : badge(listBackups(repositories).length ? "earlier data only" : "none", "odd");
  return [
    timeAgo(volume.lastBackupAtMs) || missing,
    findSkipReason(repositories) && [" ", badge("skipped", "odd")],
    listBackupErrors(repositories).length > 0 && [" ", badge("errors", "bad")],
    detail(isOnOwnNode(volume, volume.backupTarget) && "On the same server"),
    detail(!isScheduled && "Not scheduled"),
  ];
}

const standbyCell = (standby) =>
  [standbyBadge(standby), detail(describeLag(standby), standby.nodeId && ` on ${standby.nodeId}`)];

function buildButtons(context, { namespace, name, volume, repositories }) {
  const offer = (id, options) => actionButton(context, id, { namespace, name }, options);
  return [
    volume?.standby?.state === "PRIMARY_DOWN" && offer("failOver", { kind: "danger" }),
    hasUsableData(volume) && offer("backUp"),
    volume?.state !== "RESTORING" && listBackups(repositories).some((backup) => backup.restorable) && offer("restore"),
  ];
}

function deletedPanel(context, rows) {
  const columns = [
    { title: "Volume", cell: (volume) => volume.path || volume.name },
    { title: "Node", cell: (volume) => volume.nodeId },
    { title: "Deleted", cell: (volume) => timeAgo(volume.deletedAtMs) },
    { title: "Kept until", cell: (volume) => moment(volume.expiresAtMs) },
    { title: "Actions", kind: "controls", cell: (volume) => actionButton(context, "undelete", volume) },
  ];
  const name = "Recently deleted";
  return panel({ title: name }, new Table({ name, columns, rows, keyOf: (volume) => volume.id }).element);
}
