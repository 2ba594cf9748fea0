// Switch a protected volume to its standby (a failover), or any volume to a snapshot (a revert).

import { ask } from "../dialog.js";
import { moment } from "../format.js";
import { factList, stack, warnings } from "../operations/elements.js";
import { callMethod } from "../operations/requests.js";
import { failed, followProgress, pending, prepare, succeeded } from "../operations/steps.js";
import { notice } from "../ui/components.js";
import { VOLUME_ACTIONS } from "./actions.js";
import { createVolumeWriter, findVolume, formatVolume, listVolumes } from "./queries.js";
import { describeFailover, joinNames, joinTasks, switchNoun, switchProgress } from "./status.js";

export function openFailover(context, { namespace, name }) {
  const title = `Fail over ${namespace}/${formatVolume(name)}`;
  prepare(title, () => callMethod(VOLUME_ACTIONS.failOver.method, { namespace, name, dryRun: true }), (plan) => {
    const write = createVolumeWriter(VOLUME_ACTIONS.failOver, { namespace, name }, plan.volumes);
    const confirmation = {
      name: "hostIsOff", type: "checkbox", match: true, label: `Node ${plan.fromNodeId} is powered off`,
      hint: "The cluster cannot stop the containers on that node. If it is still running, two servers will accept writes.",
    };
    ask({
      title,
      content: describeLoss(plan),
      fields: plan.needsConfirmation ? [confirmation] : [],
      verb: "Fail over",
      danger: true,
      run: async (values) => followSwitch(title, namespace, await write(values)),
    });
  });
}

function describeLoss(plan) {
  return stack(
    factList(
      ["Volumes", joinNames(plan.volumes)],
      ["Failed node", plan.fromNodeId],
      ["Offline since", moment(Number(plan.offlineSinceMs))],
      ["New node", plan.toNodeId]),
    notice("odd", `All writes after ${moment(plan.capturedAtMs)} will be lost. `,
      `If node ${plan.fromNodeId} returns, its data is kept as a copy.`),
    warnings(plan.warnings));
}

export function openRevert(context, { namespace, name, number }) {
  const title = `Revert ${namespace}/${formatVolume(name)} to snapshot ${number}`;
  const loadPlan = () => callMethod(VOLUME_ACTIONS.revert.method, { namespace, name, number, dryRun: true });
  prepare(title, loadPlan, ({ volumes, snapshot }) => {
    const write = createVolumeWriter(VOLUME_ACTIONS.revert, { namespace, name }, volumes);
    const facts = factList(
      ["Volumes", joinNames(volumes)], ["Taken before", snapshot.label], ["Restarted containers", joinTasks(volumes)]);
    ask({
      title,
      text: "Only the data is reverted, so the current release may repeat its migration. "
        + "To restore the code and the data together, roll back on the project's Releases tab.",
      content: stack(facts, notice("odd", `All writes after ${moment(snapshot.capturedAtMs)} will be undone. `,
        "The current data is kept as a copy until you delete it.")),
      verb: "Revert",
      danger: true,
      run: async () => followSwitch(title, namespace, await write({ number })),
    });
  });
}

function followSwitch(title, namespace, { order }) {
  followProgress(title, async (signal) => {
    const volume = (await listVolumes(namespace, signal)).find((other) => other.switch?.order === order);
    if (!volume) return failed("the result is unknown, because a later request has changed the volume");
    const { phase, message } = volume.switch;
    const noun = switchNoun(volume.switch);
    if (phase === "SWITCH_PHASE_FAILED") return failed(`the ${noun} failed, and the volume is unchanged: ${message}`);
    if (phase === "SWITCH_PHASE_COMPLETED") return succeeded(`the ${noun} has completed on node ${volume.nodeId}`);
    return pending(switchProgress(volume.switch));
  });
}

export function openAcknowledge({ announce }, { namespace, name }) {
  const title = `Acknowledge the failover of ${namespace}/${formatVolume(name)}`;
  prepare(title, () => listVolumes(namespace), (volumes) => {
    const write = createVolumeWriter(VOLUME_ACTIONS.acknowledge, { namespace, name }, volumes);
    const failovers = findVolume(volumes, name)?.failovers ?? [];
    ask({
      title,
      text: [
        ...failovers.map(describeFailover),
        "The failover is removed from the problem list and from the description of the copy. No data is deleted.",
      ],
      verb: "Acknowledge",
      run: () => write().then(() => announce("The failover is acknowledged")),
    });
  });
}
