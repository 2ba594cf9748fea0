// Add, configure and remove the standby of a volume.

import { ask } from "../dialog.js";
import { factList, progressNotice, warnings } from "../operations/elements.js";
import { callMethod } from "../operations/requests.js";
import { failed, followProgress, pending, prepare, succeeded } from "../operations/steps.js";
import { VOLUME_ACTIONS } from "./actions.js";
import { createVolumeWriter, findVolume, formatVolume, listVolumes } from "./queries.js";
import { joinNames } from "./status.js";

const MODES = [["FAILOVER_MODE_MANUAL", "Manual"], ["FAILOVER_MODE_AUTO", "Automatic"]];
const SECONDS = { type: "number", min: 0, step: "any", required: false };
const FIELDS = [
  { name: "failover", label: "Failover", type: "select", options: MODES },
  { name: "intervalS", label: "Seconds between updates", placeholder: "10", ...SECONDS },
  {
    name: "maxLagS", label: "Lag limit in seconds", placeholder: "60", ...SECONDS,
    hint: "A standby that is further behind is reported, and does not take over automatically.",
  },
];
const WRITE_COST = "Peak write throughput can drop to half or less, because the data is stored on Btrfs.";

export function openProtect(context, { namespace, name }) {
  const title = `Standby of ${namespace}/${formatVolume(name)}`;
  prepare(title, () => listVolumes(namespace), (volumes) => ask({
    title,
    text: "A standby is a copy on another node. It does not replace backups, because it also receives deletions.",
    fields: FIELDS.map((field) => ({ ...field, value: findVolume(volumes, name)?.protection?.[field.name] })),
    verb: "Review changes",
    async run(values) {
      const settings = Object.fromEntries(Object.entries(values).filter(([, value]) => value));
      const plan = await callMethod(VOLUME_ACTIONS.protect.method, { namespace, name, ...settings, dryRun: true });
      const write = createVolumeWriter(VOLUME_ACTIONS.protect, { namespace, name }, volumes);
      const check = async (signal) => describeStandby(findVolume(await listVolumes(namespace, signal), name)?.standby);
      const run = () => write(settings).then(() => followProgress(title, check));
      ask({ title, content: describeGuarantees(plan), verb: "Protect", wide: true, run });
    },
  }));
}

function describeGuarantees({ volumes, settings, standbyNodeId, restartedTaskIds, downtimeS, maxLossS }) {
  const usualLoss = `A power cut usually loses up to ${settings.intervalS} s of writes, plus the time of one transfer.`;
  const automatic = [
    ["Failover", `Automatic, if the standby is at most ${settings.maxLagS} s behind when the node fails.`],
    ["Downtime", `About ${downtimeS} s, plus the time that the application needs to start.`],
    ["Data loss", `${usualLoss} The worst case is ${maxLossS} s.`],
    ["Isolation", "The containers stop if their node cannot reach a majority of the coordinators for "
      + `${settings.stopAfterS} s. They have ${settings.stopGraceS} s to exit, and they restart when contact returns.`],
  ];
  const manual = [
    ["Failover", "Manual. If the node fails, the containers are down until you select “Fail over”."],
    ["Data loss", `${usualLoss} The worst case has no limit, because an isolated container keeps writing.`],
  ];
  return factList(
    ["Volumes", joinNames(volumes)],
    ["Standby", standbyNodeId ? `On node ${standbyNodeId}` : "No node has been chosen yet."],
    ...(settings.failover === "FAILOVER_MODE_AUTO" ? automatic : manual),
    ["Performance", WRITE_COST],
    ["Restarted containers", restartedTaskIds.join(", ") || "None"]);
}

function describeStandby(standby) {
  if (!standby) return failed("the standby was removed, or the volume was released or deleted");
  if (standby.state === "READY") return succeeded(`the standby on node ${standby.nodeId} is ready`);
  if (standby.state === "PREPARING") return pending(progressNotice(standby.message || "preparing the standby"));
  return pending(warnings([`the standby is not ready: ${standby.message}`]));
}

export function openUnprotect({ announce }, { namespace, name }) {
  const title = `Remove the standby of ${namespace}/${formatVolume(name)}`;
  const loadPlan = () => callMethod(VOLUME_ACTIONS.unprotect.method, { namespace, name, dryRun: true });
  prepare(title, loadPlan, ({ volumes }) => {
    const write = createVolumeWriter(VOLUME_ACTIONS.unprotect, { namespace, name }, volumes);
    ask({
      title,
      text: `The standby and all snapshots of ${joinNames(volumes) || name} will be deleted, so you can no longer `
        + "fail over or revert. The containers keep running with their data.",
      verb: "Remove standby",
      danger: true,
      run: () => write().then(() => announce(`Volume ${formatVolume(name)} no longer has a standby`)),
    });
  });
}
