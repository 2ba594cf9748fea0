// Show the plan and the progress of a Compose deployment.

import { noticeList, workloadPlan } from "../changes/plan.js";
import { liveRollout } from "../changes/rollout.js";
import { h } from "../dom.js";
import { count } from "../format.js";
import { to } from "../router.js";
import { buttonRow, linkButton } from "../ui/components.js";

const RESTART_REASONS = {
  "new-values": "The service gets a new version of a secret or config.",
  dependency: "The service restarts together with a service that it depends on.",
  exited: "The service has exited, and will run again.",
  "image-unavailable": "The nodes will try to pull the image again.",
  "pre-deploy-failed": "The failed pre-deploy steps will run again.",
};
const REMOVED_NOTE = "Its containers will stop, and files outside its volumes will be lost. Its volumes are kept.";
const ORPHAN_NOTE = 'The service stays deployed unless you select "Remove services that are not in the file".';

// Return the properties of a plan for `openChangeDialog` that describe a dry run of DeployCompose.
export function describePlan({ plan, confirmations = [] }, removeOrphans) {
  const { namespace, services, requirements = [], notes = [], risks = [], warnings } = plan;
  const toConfirm = [...new Set([...risks, ...confirmations])];
  const danger = toConfirm.length > 0 || (removeOrphans && services.some(({ action }) => action === "orphan"));
  const content = [
    noticeList(toConfirm, "warning"),
    noticeList(warnings, "warning"),
    services.map((service) => servicePlan(service, removeOrphans)),
    noticeList(requirements.map(({ kind, name }) => `A new value of ${kind} \`${name}\` will be stored.`)),
    notes.length > 0 && h("details", { open: true },
      h("summary", {}, `${count(notes.length, "difference")} from Docker Compose`), noticeList(notes)),
  ];
  return { title: `Deploy ${namespace}`, verb: "Deploy", content, danger, typedName: danger && namespace };
}

function servicePlan({ service: title, action, restartReason, plan }, removeOrphans) {
  if (action !== "orphan") {
    // The project's warnings include those of its services.
    const notes = [RESTART_REASONS[restartReason]];
    return workloadPlan({ ...plan, warnings: [] }, { title, action, notes, isCompose: true });
  }
  const details = removeOrphans ? { action: "remove", notes: [REMOVED_NOTE] } : { action, notes: [ORPHAN_NOTE] };
  return workloadPlan({}, { title, ...details });
}

// Return {element, end} for the live progress of a deployment. `namespace` is the default for the workloads.
export function showDeployment(context, namespace, { workloads, release, releaseTooLarge }) {
  const targets = workloads.map((workload) => ({ namespace, ...workload }));
  const { element, end } = liveRollout(context, { namespace, release, workloads: targets });
  const warning = releaseTooLarge && "This release is too large to store, so you cannot roll back to it later.";
  const link = buttonRow(linkButton("Open project", to("projects", namespace)));
  return { element: h("div", { class: "stack" }, element, noticeList([warning], "warning"), link), end };
}
