// The dialog that deletes a workload. It lists what is lost and what is kept.

import { get } from "../api.js";
import { openChangeDialog } from "../changes/change_dialog.js";
import { noticeList } from "../changes/plan.js";
import { liveRollout } from "../changes/rollout.js";
import { isComposeService, listWorkloads, pathOf, readWorkload } from "../changes/workloads.js";
import { count } from "../format.js";

export function openDelete(context, target) {
  const title = `Delete ${target.namespace}/${target.name}`;
  return openChangeDialog({ title, loadPlan: () => planDeletion(context, target) });
}

async function planDeletion(context, target) {
  const { namespace, name } = target;
  const [workload, { volumes }, { tasks }, neighbors] = await Promise.all([
    readWorkload(target),
    get("/v1/volumes", { namespace, workload: name }),
    get("/v1/tasks", { namespace, workload: name }),
    listWorkloads(namespace),
  ]);
  const notes = [
    describeList("These persistent volumes are kept, with their data", volumes.map((volume) => volume.name)),
    isComposeService(workload.record)
      ? "The next deployment of the Compose file creates the service again."
      : "You cannot undo the deletion.",
  ];
  return {
    content: [noticeList(describeLosses(workload, tasks, neighbors), "warning"), noticeList(notes)],
    verb: "Delete", danger: true, typedName: name,
    request: { method: "DELETE", path: pathOf(target), revision: workload.revision },
    showResult: () => liveRollout(context, { workloads: [{ ...target, removed: true }], reversible: false }),
  };
}

function describeLosses({ record: { name, spec }, summary }, tasks, neighbors) {
  const active = Number(summary.active);
  const temporaryPaths = [
    ...spec.volumes.filter(isTemporary).map((volume) => volume.mountPath || volume.name),
    ...tasks.flatMap((task) => task.observed?.ephemeralPaths ?? []),
  ];
  const hosts = (spec.service?.routes ?? []).flatMap((route) => route.hosts);
  const dependents = neighbors.filter(({ record }) => record.spec.after.some((awaited) => awaited.workload === name));
  return [
    "The service's settings and its revision history will be deleted.",
    active > 0 && `${count(active, "container")} will be stopped, and all files outside of volumes will be lost.`,
    describeList("The data in these temporary volumes will be lost", temporaryPaths),
    describeList("The service's routes on these hosts will stop working", hosts),
    describeList("These services depend on it", dependents.map(({ record }) => record.name)),
  ];
}

function isTemporary({ persistent, hostPath, networkDrive, driver, volumeName, readOnly }) {
  return !(persistent || hostPath || networkDrive || driver || volumeName || readOnly);
}

function describeList(label, names) {
  return names.length > 0 && `${label}: ${[...new Set(names)].join(", ")}.`;
}
