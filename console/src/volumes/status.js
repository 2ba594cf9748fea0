// Describe the state of a volume, its standby and its backups.

import { duration, moment, word } from "../format.js";
import { progressNotice } from "../operations/elements.js";
import { badge } from "../ui/components.js";

const VOLUME_TONES = {
  IN_USE: "good", MOVING: "busy", RESTORING: "busy", OFFLINE: "bad", LOST: "bad", RESTORE_FAILED: "bad",
};
const STANDBY_TONES = { READY: "good", PREPARING: "busy", FAILING_OVER: "busy", LAGGING: "odd" };
const BACKUP_TONES = { verified: "good", "read, not restored": "idle", unverified: "idle", deleting: "busy" };

export const volumeBadge = ({ state }) => badge(word(state), VOLUME_TONES[state] ?? "idle");
export const standbyBadge = ({ state }) => badge(word(state), STANDBY_TONES[state] ?? "bad");
export const backupBadge = ({ state }) => badge(state, BACKUP_TONES[state] ?? "bad");
export const shortId = (id) => id.slice(0, 8);
export const joinNames = (volumes) => volumes.map((volume) => volume.path || volume.name).join(", ");
export const joinTasks = (volumes) => [...new Set(volumes.flatMap((volume) => volume.taskIds))].join(", ");
export const describeLag = ({ lagS }) => (lagS === undefined ? "no data yet" : `${duration(Math.ceil(lagS))} behind`);
export const describeSchedule = (policy) =>
  `${policy.hourly ? "Hourly if backups are quick, else " : ""}${policy.schedule} (${policy.timeZone || "UTC"})`;

export const describePeriod = ({ fromMs, untilMs, isGrowing }) =>
  `from ${moment(fromMs)} until ${isGrowing ? "now" : moment(untilMs)}`;

// Complete the phrase "restored …". The time of a replayed log is not the time of any backup.
export function describeOrigin({ walStreamId, standbyOf, snapshotId, capturedAtMs }, format = moment) {
  if (walStreamId) return `to ${format(capturedAtMs)}`;
  return `from ${standbyOf ? "a standby" : `backup ${shortId(snapshotId)}`} of ${format(capturedAtMs)}`;
}

export function describeRetention({ keepLast, keepDaily, keepWeekly, keepMonthly, hourly }) {
  const hours = hourly ? 24 * Math.min(keepDaily, 2) : 0;
  const newest = `${keepLast} newest${hours ? `, ${hours} hourly` : ""}`;
  return `${newest}, ${keepDaily} daily, ${keepWeekly} weekly, ${keepMonthly} monthly`;
}

export function describeFailover({ fromNodeId, toNodeId, completedAtMs, capturedAtMs, displacedId }) {
  return `The volume failed over from node ${fromNodeId} to node ${toNodeId} at ${moment(completedAtMs)}. `
    + `The writes after ${moment(capturedAtMs)} were left in copy ${displacedId} on node ${fromNodeId}.`;
}

// Return [noun, operation] pairs. Replaced or deleted data is never backed up again, so its last attempt is omitted.
export function listOperations({ state, repository }) {
  const nouns = ["verification", "pruning"];
  if (!["REPLACED", "DELETED"].includes(state)) nouns.unshift("backup");
  return nouns.filter((noun) => repository[noun]).map((noun) => [noun, repository[noun]]);
}

const isSkipped = (operation) => operation?.reasonCode?.split("/")[0] === "backup-skipped";

// Return why the last default backup was skipped, if it was.
export function findSkipReason(repositories) {
  const backup = repositories.find(({ state }) => state === "ACTIVE")?.repository.backup;
  return isSkipped(backup) && backup.error;
}

export const isOnOwnNode = (volume, target) => Boolean(volume?.nodeId) && target === `node:${volume.nodeId}`;
export const describeTarget = (target) => target.replace(/^node:/, "The disk of node ");

// The coordinator selects the schedule of each volume from the cost of its backups.
export function describeActiveSchedule({ schedule, timeZone }) {
  if (/^\d+ \* \* \* \*$/.test(schedule)) return "Every hour";
  return /^\d+ \d+ \* \* \*$/.test(schedule) ? "Every day" : `${schedule} (${timeZone})`;
}

export function listBackupErrors(repositories) {
  return repositories.flatMap((info) => {
    const { target, damage, wal } = info.repository;
    const errors = listOperations(info).filter(([, operation]) => operation.error && !isSkipped(operation))
      .map(([noun, operation]) => `the last ${noun} in target ${target} failed: ${operation.error}`);
    if (isDamaged(info.repository)) errors.push(`the backups in target ${target} are damaged: ${damage}`);
    const logError = info.state === "ACTIVE" && (wal?.obstacle || wal?.uploadError || wal?.receiveError);
    if (logError) errors.push(`the write-ahead log is not being archived: ${logError}`);
    return errors;
  });
}

// The record keeps the description of its last damage even after a repair.
function isDamaged({ damage, damagedAtMs, snapshots }) {
  const isVerified = snapshots.some((snapshot) => Number(snapshot.verifiedAtMs) > Number(damagedAtMs));
  return damage && (!isVerified || snapshots.some((snapshot) => snapshot.damage));
}

export function operationProgress(noun, { phase, nodeId, doneBytes, totalBytes }) {
  if (!phase) return progressNotice(`the ${noun} is queued`);
  const location = nodeId && ` on node ${nodeId}`;
  return progressNotice(`the ${noun} is running${location} (${phase})`, doneBytes, totalBytes);
}

export function restoreProgress(restores) {
  const [{ phase, nodeId }] = restores;
  if (phase === "RESTORE_PHASE_UNDOING") return progressNotice("stopping the containers to undo the restore");
  if (phase === "RESTORE_PHASE_SWITCHING") return progressNotice("stopping the containers to switch to the restored data");
  const waiting = restores.find((restore) => restore.message);
  if (waiting || !nodeId) return progressNotice(waiting?.message ?? "choosing a node for the restore");
  const sum = (read) => restores.reduce((total, restore) => total + Number(read(restore)), 0);
  return progressNotice(`downloading the backup to node ${nodeId}`,
    sum((restore) => restore.restoredBytes), sum((restore) => restore.source.sizeBytes));
}

export const switchNoun = ({ kind }) => ({ SWITCH_KIND_FAILOVER: "failover", SWITCH_KIND_REVERT: "revert" })[kind]
  ?? "conversion to Btrfs";

export function switchProgress(volumeSwitch) {
  const { phase, message, nodeId } = volumeSwitch;
  const step = phase === "SWITCH_PHASE_STOPPING" ? "stopping the containers" : `preparing the data on node ${nodeId}`;
  return progressNotice(`the ${switchNoun(volumeSwitch)} is in progress: ${message || step}`);
}
