// Derive the health, the problems and the data protection of a project from its summary and the cluster status.

import { count, tone as toneOf, word, workloadState } from "../format.js";
import { problemsOf } from "../problems/list.js";

const TONES_BY_URGENCY = ["bad", "odd", "busy", "idle", "good"];
const HEALTH_LABELS = { bad: "failing", odd: "needs attention", busy: "in progress", good: "healthy", idle: "idle" };
const BACKUP_FAILURES = new Set(["failed", "overdue", "unverified", "damaged"].map((kind) => `volume-backup-${kind}`));
const IMAGE_UNAVAILABLE = "workload-image-unavailable";
const CERTIFICATE_FAULTS = {
  FAILING: "cannot be issued or renewed", EXPIRING: "expires soon", EXPIRED: "has expired", MISSING: "is missing",
};

export const byUrgency = (a, b) => TONES_BY_URGENCY.indexOf(a.tone) - TONES_BY_URGENCY.indexOf(b.tone);

// `status` is null until the cluster status has loaded. In the result, `ownProblems` contains the problems that the
// cluster status does not list, and `problems` contains all problems that affect the project.
export function assessProject(summary, status, isStatusCurrent = true) {
  const reported = selectProblems(problemsOf(status), summary.namespace);
  const services = summary.services.map((service) => assessService(summary.namespace, service, reported));
  const ownProblems = [...findDeploymentProblems(summary, reported), ...findRouteProblems(summary)];
  const problems = [...reported, ...ownProblems];
  const tones = new Set(services.map((service) => service.tone));
  if (problems.length) tones.add("odd");
  const tone = TONES_BY_URGENCY.find((candidate) => tones.has(candidate)) ?? "idle";
  const label = tone === "idle" && tones.has("good") ? "partly stopped" : HEALTH_LABELS[tone];
  const health = services.length || problems.length ? label : "no services";
  const isComplete = isStatusCurrent && !Number(status?.clusterProblemsOmitted);
  const protection = assessProtection(summary, status && reported, isComplete);
  return { ...summary, services, problems, ownProblems, tone, health, protection };
}

// Return the problems that affect a namespace, and their causes.
function selectProblems(problems, namespace) {
  const isInside = (id) => id.startsWith(`${namespace}/`);
  const direct = problems.filter((problem) => problem.workloads?.some(isInside) || problem.volumes?.some(isInside));
  const ids = new Set(direct.flatMap((problem) => [problem.id, ...(problem.causes ?? [])]));
  return problems.filter((problem) => ids.has(problem.id));
}

function assessService(namespace, service, problems) {
  const problem = problems.find(({ id, kind }) => id === `${kind}/${namespace}/${service.name}`);
  const label = word(workloadState(service));
  if (toneOf(label) === "bad") return { ...service, label, tone: "bad" };
  if (problem?.severity === "critical") return { ...service, label: "down", tone: "bad" };
  const hasFailedRun = problem?.kind === "run-failed" || (service.lastRunFailed && service.state === "COMPLETED");
  if (hasFailedRun) return { ...service, label: "last run failed", tone: "odd" };
  const hasFailedUpdate = service.rolloutFailure !== undefined || problem?.kind === IMAGE_UNAVAILABLE;
  if (hasFailedUpdate) return { ...service, label: "update failed", tone: "odd" };
  return { ...service, label, tone: toneOf(label) };
}

function findDeploymentProblems({ namespace, lastRelease: release, services }, reported) {
  // The problem of a missing image already explains the failure of the release, and offers the rollback.
  const isExplained = reported.some(({ kind }) => kind === IMAGE_UNAVAILABLE || kind === "release-failed");
  if (release?.status === "RELEASE_STATUS_FAILED" && services.length && !isExplained) {
    const rollback = `, or run \`cloudless compose rollback -p ${namespace}\``;
    return [{
      id: `release-failed/${namespace}`, kind: "release-failed", severity: "error", namespace,
      message: `release ${release.number} of ${namespace} has failed: ${release.reason}`,
      fix: `Run \`cloudless compose logs -p ${namespace}\` to find the cause. ` +
        `Then deploy a corrected version${Number(release.number) > 1 ? rollback : ""}.`,
    }];
  }
  return services.filter((service) => service.rolloutFailure !== undefined).map(({ name, rolloutFailure }) => ({
    id: `rollout-failed/${namespace}/${name}`, kind: "rollout-failed", severity: "error",
    workloads: [`${namespace}/${name}`], message: `the update of ${namespace}/${name} has failed: ${rolloutFailure}`,
    fix: `Deploy a corrected version, or run \`cloudless workload rollout undo ${namespace}/${name}\`.`,
  }));
}

function findRouteProblems({ namespace, routes }) {
  const faulty = routes.filter((route) => route.state === "NO_PROXY" || route.certificateState in CERTIFICATE_FAULTS);
  if (!faulty.length) return [];
  const { url, state, certificateState } = faulty.find((route) => route.state !== "READY") ?? faulty[0];
  const fault = state === "NO_PROXY"
    ? `no proxy is running, so ${url} cannot be reached`
    : `the certificate of ${url} ${CERTIFICATE_FAULTS[certificateState]}`;
  return [{
    id: `route-failing/${namespace}`, kind: "route-failing", namespace,
    severity: state === "READY" ? "warning" : "error",
    message: faulty.length > 1 ? `${fault} (${faulty.length} routes have problems)` : fault,
    fix: `Run \`cloudless ingress list -n ${namespace}\` to see the cause.`,
  }];
}

// Return {tone, label, oldestBackupMs, unscheduled}. The label describes the volume with the weakest protection.
// A standby does not replace backups, because it also replicates deletions.
function assessProtection({ volumes, usesExternalStorage }, problems, hasAllProblems) {
  if (!volumes.length) return { tone: "idle", label: usesExternalStorage ? "External storage only" : "No volumes" };
  if (!problems) return { tone: "idle", label: "Checking…" };
  const oldestBackupMs = Math.min(...volumes.map((volume) => Number(volume.lastBackupAtMs)));
  const unscheduled = volumes.some((volume) => !volume.backupsScheduled);
  const result = (tone, label) => ({ tone, label, oldestBackupMs, unscheduled });
  const hasStandby = (volume) => volume.standbyState === "READY";
  const withoutBackup = volumes.filter((volume) => !Number(volume.lastBackupAtMs));
  const unprotected = withoutBackup.filter((volume) => !hasStandby(volume));
  if (problems.some(({ kind, severity }) => BACKUP_FAILURES.has(kind) && severity !== "warning")) {
    return result("bad", "Backups are failing");
  }
  if (withoutBackup.length && !unscheduled) return result("busy", "First backup pending");
  if (unprotected.length) return result("odd", `${count(unprotected.length, "volume")} not protected`);
  if (withoutBackup.length) return result("odd", "Standby, but no backup");
  if (unscheduled) return result("odd", "Backups not scheduled");
  if (volumes.some((volume) => volume.standbyState && !hasStandby(volume))) return result("odd", "Standby not ready");
  if (!hasAllProblems) return result("idle", "Backup health unknown");
  return result("good", volumes.every(hasStandby) ? "Backed up, with standby" : "Backed up");
}
