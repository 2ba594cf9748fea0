// Turn the actions of a problem into buttons and links. Only the coordinator decides which fix is right for a problem.

import { openLazily } from "../changes/lazy_dialog.js";
import { h } from "../dom.js";
import { adaptMessage } from "../messages.js";
import { graphsHref, requestsHref } from "../requests/links.js";
import { to } from "../router.js";
import { button, linkButton } from "../ui/components.js";
import { VOLUME_ACTIONS } from "../volumes/actions.js";

const WORKLOAD_PATH = "/v1/workloads/{namespace}/{name}";
const link = (label, href, operation) => ({ label, href, operation });
const volumePage = link("Open volume", ({ namespace, name }) => to("volumes", namespace, name));
const logs = link("View logs", ({ namespace, name }) => logsHref(namespace, name));
const consoleAddress = link("Console address", () => "#/settings/address", "GET /v1/console/address");
const settings = (label, tab, method) => link(label, () => to("settings", tab), `POST /v1/${method}`);
const projectTab = (label, tab) => link(label, ({ namespace }) => to("projects", namespace, tab));

// The control for each kind of action. The other kinds are listed in tests/architecture/test_problem_actions.py.
const ACTIONS = new Map(Object.entries({
  "workload-explain": link("Open service", ({ namespace, name }) => to("workloads", namespace, name)),
  "workload-scale": link("Scale", ({ namespace, name }) => to("workloads", namespace, name)),
  "workload-logs": logs,
  "workload-runs": projectTab("View runs", "jobs"),
  "workload-run": dialog("Run now", `POST ${WORKLOAD_PATH}/runs`, "jobs/run_dialog.js#openRun"),
  "workload-restart": dialog("Restart", `POST ${WORKLOAD_PATH}/restart`, "edit/restart.js#openRestart"),
  "workload-rollout-undo": dialog("Roll back", `POST ${WORKLOAD_PATH}/rollout/undo`, "releases/rollback.js#openUndo"),
  "compose-rollback": dialog("Roll back", "POST /v1/releases/{namespace}/restore", "releases/rollback.js#openRollback"),
  "compose-rollback-with-data": dialog(
    "Roll back with data", "POST /v1/releases/{namespace}/restore-with-data", "releases/rollback.js#openDataRepair"),
  "compose-start": dialog("Start", `POST ${WORKLOAD_PATH}/edit`, "edit/lifecycle.js#openStart"),
  "compose-logs": logs,
  "compose-history": projectTab("View releases", "releases"),
  "ingress-list": projectTab("View routes", "routes"),
  "ingress-explain": projectTab("View routes", "routes"),
  "ingress-maintenance-off":
    dialog("End maintenance", "POST /v1/NetworkService/SetMaintenance", "projects/maintenance.js#openEnd"),
  "certificate-set":
    dialog("Upload certificate", "PUT /v1/certificates/{namespace}/{name}", "domains/certificate.js#openCertificate"),
  "certificate-renew": projectTab("View certificates", "routes"),
  "image-update":
    dialog("Update image", "POST /v1/deployed-images/{namespace}/update", "images/update_dialog.js#openImageUpdate"),
  "volume-list": projectTab("View volumes", "volumes"),
  "volume-get": volumePage,
  "volume-adopt": volumePage,
  "volume-failover": VOLUME_ACTIONS.failOver,
  "volume-acknowledge": VOLUME_ACTIONS.acknowledge,
  "volume-protect": { ...VOLUME_ACTIONS.protect, label: "Change lag limit" },
  "volume-unprotect": VOLUME_ACTIONS.unprotect,
  "backup-list": volumePage,
  "backup-run": VOLUME_ACTIONS.backUp,
  "backup-verify": VOLUME_ACTIONS.verify,
  "backup-restore": VOLUME_ACTIONS.restore,
  "backup-restore-cancel": VOLUME_ACTIONS.cancelRestore,
  "backup-key": VOLUME_ACTIONS.showRecoveryKey,
  "backup-target-add": settings("Backup targets", "backups", "VolumeBackupService/SetBackupTarget"),
  "notify-test": settings("Test destination", "notifications", "NotificationService/SetDestination"),
  "notify-add": settings("Replace destination", "notifications", "NotificationService/SetDestination"),
  "console-status": consoleAddress,
  "node-list": link("View nodes", () => "#/nodes"),
}));

export function logsHref(namespace, workload) {
  return to("projects", namespace, "logs") + (workload ? `?workload=${encodeURIComponent(workload)}` : "");
}

// Return {text, controls}. Where the fix quotes the command of an action, the text names the action's control instead.
export function buildFix(context, problem) {
  if (problem.kind === "coordinator-down" && problem.causes?.some((id) => id.startsWith("node-offline/"))) {
    return { text: "Its host is offline. Follow the advice for the node of the same name.", controls: [] };
  }
  const steps = (problem.actions ?? []).filter(({ kind }) => ACTIONS.has(kind)).map((step) => resolve(context, step));
  const text = (problem.fix ?? "").split(/((?:\b[Rr]un )?`[^`]+`)/).map((part, index) => {
    if (index % 2 === 0) return adaptMessage(part);
    const [verb, command] = part.split("`");
    const step = steps.find((candidate) => candidate.command === command);
    return step ? describeStep(context, step, verb) : [verb, h("code", {}, command)];
  });
  const offered = steps.filter((step) => step.isAllowed && !step.isCurrentPage && !step.needsVolume);
  const unique = [...new Map(offered.map((step) => [JSON.stringify([step.action.label, step.target]), step])).values()];
  const isAmbiguous = (step) => unique.some((other) => other !== step && other.action.label === step.action.label);
  const controls = unique.map((step) => buildControl(context, step, isAmbiguous(step)));
  return { text, controls: [buildRouteLink(problem), ...controls].filter(Boolean) };
}

// A problem contains no paths, because it is sent in notifications. These pages have them.
function buildRouteLink({ id, kind }) {
  const [, namespace, workload] = id.split("/");
  if (kind === "route-slow") return linkButton("View diagnosis", graphsHref(namespace, workload));
  return kind === "route-failing" && workload && linkButton("View requests", requestsHref(namespace, { workload }));
}

// An action on volumes has no name if the user must repeat it for each of the problem's volumes.
function resolve(context, { kind, namespace = "", name = "", command }) {
  const action = ACTIONS.get(kind);
  const target = { namespace, name };
  return {
    action, target, command,
    needsVolume: !name && [volumePage, VOLUME_ACTIONS.failOver, VOLUME_ACTIONS.restore].includes(action),
    isAllowed: !action.operation || context.access.may(action.operation, namespace),
    isCurrentPage: action.href?.(target) === location.hash.split("?")[0],
  };
}

function describeStep(context, { action, needsVolume, isAllowed, isCurrentPage }, verb) {
  const label = h("b", {}, action.label);
  if (needsVolume) return [replaceVerb(verb, "choose "), label, " on the volume's page"];
  if (!isAllowed) {
    const role = context.access.getRequiredRole(action.operation) === "operator" ? "an operator" : "an admin";
    return [replaceVerb(verb, `ask ${role} to choose `), label];
  }
  return isCurrentPage ? [replaceVerb(verb, "read "), "the details below"] : [replaceVerb(verb, "choose "), label];
}

function replaceVerb(original, replacement) {
  return original === "Run " ? replacement[0].toUpperCase() + replacement.slice(1) : original && replacement;
}

function dialog(label, operation, reference) {
  return { label, operation, open: (context, target) => openLazily(reference, context, target) };
}

function buildControl(context, { action, target }, showsSubject) {
  const subject = [target.namespace, target.name].filter(Boolean).join("/");
  const label = subject ? `${action.label}: ${subject}` : null;
  const text = (showsSubject && label) || action.label;
  if (action.href) return linkButton(text, action.href(target));
  return button(text, () => action.open(context, target), { label });
}
