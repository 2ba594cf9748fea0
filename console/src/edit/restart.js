// The dialog that restarts all tasks of a workload.

import { get } from "../api.js";
import { openChangeDialog } from "../changes/change_dialog.js";
import { workloadPlan } from "../changes/plan.js";
import { RISK_CHECK, withRisks } from "../changes/risks.js";
import { liveRollout } from "../changes/rollout.js";
import { isComposeService, isStopped, pathOf, readWorkload } from "../changes/workloads.js";

export function openRestart(context, target) {
  const title = `Restart ${target.namespace}/${target.name}`;
  return openChangeDialog({ title, loadPlan: () => planRestart(context, target) });
}

async function planRestart(context, target) {
  const [{ record, summary }, { plan, revision, risks }] = await Promise.all([
    readWorkload(target),
    get(`${pathOf(target)}/rollout/plan`, { action: "ROLLOUT_ACTION_RESTART" }, RISK_CHECK),
  ]);
  const keepFiles = isComposeService(record); // This matches `docker compose restart`.
  const notes = [
    Number(summary.completed) > 0 && "Containers that have completed will run again.",
    !Number(summary.desired) && !record.spec.schedule
      && `The service has no replicas. Use ${isStopped(record) ? "Start" : "Scale"} to run it.`,
    (!keepFiles || plan.fields.length > 0) && "Files that the containers wrote outside of volumes may be lost.",
  ];
  return withRisks({
    content: workloadPlan(plan, { action: "restart", notes, isCompose: isComposeService(record) }),
    verb: "Restart",
    request: { path: `${pathOf(target)}/restart`, body: { keepFiles }, revision },
    showResult: ({ workload }) => liveRollout(context, { workloads: [workload.record], reversible: false }),
  }, risks, target.name);
}
