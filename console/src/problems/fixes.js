// Turn the CLI commands in a problem's fix into actions of the console. Command names are a stable interface, so the
// coordinator remains the only place that decides which fix is right for a problem.

import { openLazily } from "../changes/lazy_dialog.js";
import { h } from "../dom.js";
import { to } from "../router.js";
import { button, linkButton } from "../ui/components.js";
import { VOLUME_ACTIONS } from "../volumes/actions.js";

const WORKLOAD_PATH = "/v1/workloads/{namespace}/{name}";
const link = (label, href, operation) => ({ label, href, operation });
const volumePage = link("Open volume", ({ namespace, name }) => to("volumes", namespace, name));
const logs = link("View logs", ({ namespace, name }) => logsHref(namespace, name));
const consoleAddress = link("Console address", () => "#/settings/address", "GET /v1/console/address");
const settings = (label, tab, method) => link(label, () => to("settings", tab), `POST /v1/${method}`);

// Each entry is [command, the field of the problem that lists the command's targets, action]. The first match applies.
const COMMANDS = [
  [/^workload explain /, "workloads", link("Open service", ({ namespace, name }) => to("workloads", namespace, name))],
  [/^workload runs /, "workloads", link("View runs", ({ namespace }) => to("projects", namespace, "jobs"))],
  [/^workload run /, "workloads", dialog("Run now", `POST ${WORKLOAD_PATH}/runs`, "jobs/run_dialog.js#openRun")],
  [/^workload restart /, "workloads",
    dialog("Restart", `POST ${WORKLOAD_PATH}/restart`, "edit/restart.js#openRestart")],
  [/^workload rollout undo /, "workloads",
    dialog("Roll back", `POST ${WORKLOAD_PATH}/rollout/undo`, "releases/rollback.js#openUndo")],
  [/^compose rollback /, "project",
    dialog("Roll back", "POST /v1/releases/{namespace}/restore", "releases/rollback.js#openRollback")],
  [/^compose logs /, "project", logs],
  [/^ingress list /, "project", link("View routes", ({ namespace }) => to("projects", namespace, "routes"))],
  [/^volume list/, "project", link("View volumes", ({ namespace }) => to("projects", namespace, "volumes"))],
  [/^(volume get|volume adopt|backup list) /, "volumes", volumePage],
  [/^volume failover /, "volumes", VOLUME_ACTIONS.failOver],
  [/^volume acknowledge /, "volumes", VOLUME_ACTIONS.acknowledge],
  [/^volume protect .*--max-lag/, "volumes", { ...VOLUME_ACTIONS.protect, label: "Change lag limit" }],
  [/^volume unprotect /, "volumes", VOLUME_ACTIONS.unprotect],
  [/^backup run /, "volumes", VOLUME_ACTIONS.backUp],
  [/^backup verify /, "volumes", VOLUME_ACTIONS.verify],
  [/^backup restore .*--cancel/, "volumes", VOLUME_ACTIONS.cancelRestore],
  [/^backup restore /, "volumes", VOLUME_ACTIONS.restore],
  [/^backup key$/, "cluster", VOLUME_ACTIONS.showRecoveryKey],
  [/^backup target add/, "cluster", settings("Backup targets", "backups", "VolumeBackupService/SetBackupTarget")],
  [/^notify (test|add)/, "cluster", settings("Notifications", "notifications", "NotificationService/SetDestination")],
  [/^console status/, "cluster", consoleAddress],
  [/^node list$/, "cluster", link("View nodes", () => "#/nodes")],
];
const CRASH_KINDS = new Set(["workload-crash-looping", "workload-failed"]);
const KINDS_WITH_LOGS = new Set([...CRASH_KINDS, "workload-degraded", "rollout-failed"]);

export function logsHref(namespace, workload) {
  return to("projects", namespace, "logs") + (workload ? `?workload=${encodeURIComponent(workload)}` : "");
}

// Return {text, controls}: the problem's fix, and the buttons and links that the text refers to.
export function buildFix(context, problem) {
  if (problem.kind === "coordinator-down" && problem.causes?.some((id) => id.startsWith("node-offline/"))) {
    return { text: "Its host is offline. Follow the advice for the node of the same name.", controls: [] };
  }
  const controls = new Map();
  const offer = (action, target) => controls.set(action.label, buildControl(context, action, target));
  if (KINDS_WITH_LOGS.has(problem.kind)) offer(logs, parseName(problem.workloads[0]));
  if (problem.kind?.startsWith("console-") && context.access.may(consoleAddress.operation)) offer(consoleAddress, {});
  const text = (problem.fix ?? "").split(/((?:\b[Rr]un )?`[^`]+`)/).map((part, index) => {
    if (index % 2 === 0) return part;
    const [verb, command] = part.split("`");
    const { action, target } = findAction(problem, command);
    const label = h("b", {}, action?.label);
    if (action && command.endsWith(" VOLUME")) return [replaceVerb(verb, "choose "), label, " on the volume's page"];
    if (!target) return [verb, h("code", {}, command)];
    if (action.operation && !context.access.may(action.operation, target.namespace)) {
      const role = context.access.getRequiredRole(action.operation) === "operator" ? "an operator" : "an admin";
      return [replaceVerb(verb, `ask ${role} to choose `), label];
    }
    if (action.href?.(target) === location.hash.split("?")[0]) return [replaceVerb(verb, "read "), "the details below"];
    offer(action, target);
    return [replaceVerb(verb, "choose "), label];
  });
  return { text, controls: [...controls.values()] };
}

function findAction(problem, command) {
  const [program, ...words] = command.split(" ");
  const entry = program === "cloudless" && COMMANDS.find(([pattern]) => pattern.test(words.join(" ")));
  if (!entry) return {};
  const [, scope, action] = entry;
  // In the CLI, the explanation of a crashed workload contains its last output.
  const showsOutput = CRASH_KINDS.has(problem.kind) && words[1] === "explain";
  return { action: showsOutput ? logs : action, target: findTarget(problem, scope, words) };
}

// An action applies only to an object that the problem lists, so quoted text cannot direct it at another object.
function findTarget(problem, scope, words) {
  if (scope === "cluster") return { namespace: "", name: "" };
  if (scope === "project") {
    const namespace = problem.namespace ?? (problem.workloads?.[0] ?? problem.volumes?.[0])?.split("/")[0];
    return namespace && { namespace };
  }
  const [argument] = words.slice(words[1] === "rollout" ? 3 : 2);
  const id = problem[scope]?.find((candidate) => [argument, `default/${argument}`].includes(candidate));
  return id && parseName(id);
}

function parseName(id) {
  const [namespace, name] = id.split("/");
  return { namespace, name };
}

function replaceVerb(original, replacement) {
  return original === "Run " ? replacement[0].toUpperCase() + replacement.slice(1) : original && replacement;
}

function dialog(label, operation, reference) {
  return { label, operation, open: (context, target) => openLazily(reference, context, target) };
}

function buildControl(context, action, target) {
  if (action.href) return linkButton(action.label, action.href(target));
  const subject = [target.namespace, target.name].filter(Boolean).join("/");
  const label = subject ? `${action.label}: ${subject}` : null;
  return button(action.label, () => action.open(context, target), { label });
}
