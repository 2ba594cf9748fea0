// Show the live progress and the outcome of a change, with links to the logs and a way to roll back.

import { get, query } from "../api.js";
import { h, say } from "../dom.js";
import { word, workloadState } from "../format.js";
import { to } from "../router.js";
import { badge, button, buttonRow, linkButton } from "../ui/components.js";
import { live, redraw } from "../ui/live.js";
import { outputCard, readLastOutput } from "./last_output.js";
import { openLazily } from "./lazy_dialog.js";
import { formatMessage, noticeList } from "./plan.js";
import { describeFailure, describeKills, isLeftToCluster } from "./release_failure.js";
import { RolloutTracker } from "./rollout_tracker.js";

const POLL_MS = 1000;
const TONES = { pending: "busy", succeeded: "good", failed: "bad" };
const HEADLINES = { pending: "is in progress", succeeded: "is complete", failed: "has failed" };
const REPLACED_REASONS = ["rolled-back", "superseded", "deleted"];

// Return {element, end}. Each of `workloads` is {namespace, name, generation, removed}; see `RolloutTracker`. `release`
// is the release that the change created in `namespace`. Set `reversible` to false if a rollback would not undo the
// change. `onOutcome(state)` is called whenever the state changes to "succeeded" or "failed".
export function liveRollout(context, { workloads, namespace, release = 0, reversible = true, onOutcome }) {
  const change = { namespace: namespace ?? workloads[0]?.namespace, release: Number(release), reversible };
  const trackers = workloads.map((workload) => new RolloutTracker(workload));
  const headline = h("p", { role: "status" });
  const controls = buttonRow();
  const outputs = new Map();
  const progress = live(readAll, render, { everyMs: POLL_MS });
  const element = h("div", { class: "stack change-rollout" }, headline, progress.element, controls);
  showState("pending");

  async function readAll(signal) {
    const [history, ...statuses] =
      await Promise.all([readHistory(change, signal), ...trackers.map((tracker) => tracker.read(signal))]);
    const summary = history.releases.find(({ number }) => Number(number) === change.release);
    await Promise.all(listFailed(change, summary, statuses).map((failed) => loadOutput(failed, signal)));
    return { history, summary, statuses };
  }

  // The output stays visible after a rollback has removed the task. A failed read is repeated with the next poll.
  async function loadOutput({ generation, ...target }, signal) {
    if (outputs.has(target.name)) return;
    await readLastOutput(target, generation, signal).then((output) => outputs.set(target.name, output), () => {});
  }

  function showState(state) {
    if (element.dataset.outcome === state) return;
    element.dataset.outcome = state;
    headline.className = `notice ${TONES[state]}`;
    say(headline, `${change.release ? `Release ${change.release}` : "The change"} ${HEADLINES[state]}.`);
    if (state !== "pending") onOutcome?.(state);
  }

  // A release fails after fewer crashes than a rollout, and also if a service fails that the release did not change.
  function render({ history, summary, statuses }) {
    const hasFailed = summary?.status === "RELEASE_STATUS_FAILED";
    const states = hasFailed ? ["failed"] : statuses.map((status) => status.state);
    showState(["failed", "pending"].find((state) => states.includes(state)) ?? "succeeded");
    const offersRollback = isLeftToCluster(history, summary)
      ? !hasFailed && statuses.some(({ response }) => response?.wait?.needsUser)
      : hasFailed || statuses.some(isBlocked);
    redraw(controls, offersRollback && releaseRollbackButton(context, change));
    const pointError = !hasFailed && summary?.restorePoint?.error;
    return [
      hasFailed && describeFailure(context, change.namespace, history, summary),
      noticeList([pointError && `This release has no restore point: ${pointError}`], "warning"),
      noticeList(describeKills(change.namespace, summary), "warning"),
      [...outputs.values()].filter(Boolean).map(outputCard),
      statuses.map((status) => statusCard(context, change, status)),
    ];
  }

  return { element, end: progress.end };
}

async function readHistory({ namespace, release }, signal) {
  return release ? get(`/v1/releases/${encodeURIComponent(namespace)}`, {}, { signal }) : { releases: [] };
}

// Return the workloads whose output can explain a failure. The cluster's decision names the failed template.
function listFailed({ namespace }, summary, statuses) {
  const { state, failedWorkload, failedGeneration } = summary?.autoRollback ?? {};
  if (failedWorkload) return [{ namespace, name: failedWorkload, generation: Number(failedGeneration) }];
  if (state === "AUTO_ROLLBACK_STATE_MONITORING") return [];
  return statuses.filter((status) => status.state === "failed" || status.name === summary?.failedWorkload)
    .map((status) => ({ namespace: status.namespace, name: status.name, generation: 0 }));
}

function isBlocked({ state, response }) {
  return state === "failed" || (state === "pending" && response.hindrances?.length > 0);
}

function statusCard(context, change, status) {
  const { namespace, name, state, reason, message, routeFaults = [], response } = status;
  const logs = to("projects", namespace, "logs") + query({ workload: name });
  return h("div", { class: "change-card", "data-key": `${namespace}/${name}` },
    h("div", { class: "change-heading" },
      h("h3", {}, response ? h("a", { href: to("workloads", namespace, name) }, name) : name),
      badge(describeReason(status), TONES[state])),
    reason === "progressing" && progressBar(name, response),
    h("p", {}, formatMessage(message)),
    noticeList(routeFaults, "warning"),
    buttonRow(
      routeFaults.length > 0 && linkButton("View routes", to("projects", namespace, "routes")),
      response && linkButton("View logs", logs, { label: `View logs of ${name}` }),
      isBlocked(status) && workloadRollbackButton(context, change, status)));
}

// A completed rollout is shown as the state of its service, because only a job's containers complete.
function describeReason({ reason, response }) {
  return reason === "completed" ? word(workloadState(response.workload.summary)) : reason.replaceAll("-", " ");
}

function progressBar(name, { workload, available = 0 }) {
  const max = Math.max(1, Number(workload.summary.desired));
  return h("progress", { max, value: available, "aria-label": `Updated replicas of ${name}` });
}

function releaseRollbackButton(context, { namespace, release, reversible }) {
  if (!reversible || release < 2) return null;
  if (!context.access.may("POST /v1/releases/{namespace}/restore", namespace)) return null;
  const open = () => openLazily("releases/rollback.js#openRollback", context, { namespace, newest: release });
  return button("Roll back", open, { kind: "primary" });
}

function workloadRollbackButton(context, { release, reversible }, { namespace, name, reason, response }) {
  if (!reversible || release || REPLACED_REASONS.includes(reason)) return null;
  const { generation, rolloutGeneration } = response.workload.record;
  if (generation !== rolloutGeneration) return null; // The last change did not replace the template.
  if (!context.access.may("POST /v1/workloads/{namespace}/{name}/rollout/undo", namespace)) return null;
  const open = () => openLazily("releases/rollback.js#openUndo", context, { namespace, name });
  return button("Roll back", open, { kind: "primary", label: `Roll back ${name}` });
}
