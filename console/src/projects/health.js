// Summarize the health and the data protection of a project from the states and problems that the coordinator reports.

import { count, tone as toneOf, word } from "../format.js";
import { selectOwnProblems } from "../problems/groups.js";
import { problemsOf, stateWithOutages } from "../problems/list.js";

const TONES_BY_URGENCY = ["bad", "odd", "busy", "idle", "good"];
const HEALTH_LABELS = { bad: "failing", odd: "needs attention", busy: "in progress", good: "healthy", idle: "idle" };
const BACKUP_FAILURES = new Set(["failed", "overdue", "unverified", "damaged"].map((kind) => `volume-backup-${kind}`));
const PROBLEM_LABELS = {
  "run-failed": "last run failed", "rollout-failed": "update failed", "workload-image-unavailable": "update failed",
  "workload-restarting": "keeps crashing",
};

export const byUrgency = (a, b) => TONES_BY_URGENCY.indexOf(a.tone) - TONES_BY_URGENCY.indexOf(b.tone);

// `status` is null until the cluster status has loaded. A project is healthy only if the complete, current list of
// problems confirms it. Silenced problems count too.
export function assessProject(summary, status, isStatusCurrent = true) {
  const problems = selectProblems(problemsOf(status), summary.namespace);
  const services = summary.services.map((service) => assessService(summary.namespace, service, status));
  const isComplete = Boolean(status) && isStatusCurrent && !Number(status.clusterProblemsOmitted);
  const protection = assessProtection(summary, status && problems, isComplete);
  return { ...summary, services, problems, protection, ...assessHealth(summary, services, problems, isComplete) };
}

function assessHealth({ isRemoved }, services, problems, hasAllProblems) {
  const tones = new Set(services.map((service) => service.tone));
  if (problems.length) tones.add("odd");
  const tone = TONES_BY_URGENCY.find((candidate) => tones.has(candidate));
  if (!tone) return { tone: "idle", health: isRemoved ? "removed" : "no services" };
  const isPlanned = problems.length > 0 && problems.every(({ kind }) => kind === "site-maintenance");
  if (isPlanned && tone === "odd") return { tone, health: "in maintenance" };
  if (tone === "good" && !hasAllProblems) return { tone: "idle", health: "health unknown" };
  return { tone, health: tone === "idle" && tones.has("good") ? "partly stopped" : HEALTH_LABELS[tone] };
}

// Return the problems that affect a namespace, and their causes.
function selectProblems(problems, namespace) {
  const isInside = (id) => id.startsWith(`${namespace}/`);
  const direct = problems.filter((problem) => problem.workloads?.some(isInside) || problem.volumes?.some(isInside));
  const ids = new Set(direct.flatMap((problem) => [problem.id, problem.group, ...(problem.causes ?? [])]));
  return problems.filter((problem) => ids.has(problem.id));
}

function assessService(namespace, service, status) {
  const id = `${namespace}/${service.name}`;
  const label = word(stateWithOutages(status, id, service));
  const tone = toneOf(label);
  if (tone === "bad") return { ...service, label, tone };
  const problems = selectOwnProblems(problemsOf(status), id);
  const fault = problems.map(({ kind }) => PROBLEM_LABELS[kind]).find(Boolean)
    || (service.lastRunFailed && service.state === "COMPLETED" && "last run failed")
    || (service.rolloutFailure !== undefined && "update failed")
    || (tone === "good" && problems.some(({ severity }) => severity === "error") && "needs attention");
  return fault ? { ...service, label: fault, tone: "odd" } : { ...service, label, tone };
}

// Return {tone, label, oldestBackupMs, unscheduled}. The label describes the volume with the weakest protection.
// A standby does not replace backups, because it also replicates deletions.
function assessProtection({ volumes, usesExternalStorage, previewOf }, problems, hasAllProblems) {
  if (previewOf && volumes.length) return { tone: "idle", label: "Deleted with the preview" };
  if (!volumes.length) return { tone: "idle", label: usesExternalStorage ? "External storage only" : "No volumes" };
  if (!problems) return { tone: "idle", label: "Checking…" };
  const oldestBackupMs = Math.min(...volumes.map((volume) => Number(volume.lastBackupAtMs)));
  const unscheduled = volumes.some((volume) => !volume.backupsScheduled);
  const result = (tone, label) => ({ tone, label, oldestBackupMs, unscheduled });
  const hasStandby = (volume) => volume.standbyState === "READY";
  const withoutBackup = volumes.filter((volume) => !Number(volume.lastBackupAtMs));
  const unprotected = withoutBackup.filter((volume) => !hasStandby(volume));
  const failures = problems.filter(({ kind }) => BACKUP_FAILURES.has(kind));
  if (failures.some(({ severity }) => severity !== "warning")) return result("bad", "Backups are failing");
  // Default backups fail with a warning. Damage is a warning only after another backup has been verified.
  if (failures.some(({ kind }) => kind !== "volume-backup-damaged")) return result("odd", "Backups are failing");
  if (problems.some(({ kind }) => kind === "volume-backup-skipped")) return result("odd", "Backups are skipped");
  if (withoutBackup.length && !unscheduled) {
    const isRestored = withoutBackup.every((volume) => volume.hasOriginBackup);
    return result("busy", isRestored ? "Restored, next backup pending" : "First backup pending");
  }
  if (unprotected.length) return result("odd", `${count(unprotected.length, "volume")} not backed up`);
  if (withoutBackup.length) return result("odd", "Standby, but no backup");
  if (unscheduled) return result("odd", "Backups not scheduled");
  if (volumes.some((volume) => volume.isBackupOnOwnNode)) return result("odd", "Backed up on the same server");
  if (volumes.some((volume) => volume.standbyState && !hasStandby(volume))) return result("odd", "Standby not ready");
  if (!hasAllProblems) return result("idle", "Backup health unknown");
  return result("good", volumes.every(hasStandby) ? "Backed up, with standby" : "Backed up");
}
