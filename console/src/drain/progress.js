// Follow a drain, and explain what remains on the node.

import { get } from "../api.js";
import { h } from "../dom.js";
import { count } from "../format.js";
import { link, progressNotice, sentence, warnings } from "../operations/elements.js";
import { failed, followProgress, pending, succeeded } from "../operations/steps.js";

const TASKS_EXPLAINED_MAX = 3;

export async function readNode(nodeId, signal) {
  return (await get(`/v1/nodes/${encodeURIComponent(nodeId)}`, {}, { signal })).node;
}

export function followDrain(nodeId) {
  followProgress(`Drain ${nodeId}`, async (signal) => {
    const node = await readNode(nodeId, signal);
    if (!node.spec?.draining) return failed("the drain was canceled");
    if (node.phase === "OFFLINE") return pending(warnings(["the node is offline, so its containers may still be running"]));
    const { volumes } = await get("/v1/volumes", {}, { signal });
    const remaining = volumes.filter((volume) => volume.nodeId === nodeId && volume.state !== "COPY" && !volume.drive);
    const notes = remaining.map(describeVolume);
    const pooledIds = (node.info?.volumes ?? []).filter((directory) => directory.pooled).map(({ id }) => id);
    const isLeaving = ({ id, protection, move }) =>
      protection && pooledIds.includes(id) && !(move?.fault && Number(node.spec.drainUntilMs));
    if (node.phase === "DRAINED" && !remaining.some(isLeaving)) return succeeded(`node ${nodeId} is drained`, notes);
    const taskCount = Number(node.tasksLive);
    const step = taskCount ? `the node still has ${count(taskCount, "container")}` : "copying data to other nodes";
    const moving = remaining.filter((volume) => volume.move && !volume.move.fault);
    return pending(progressNotice(step), await explainTasks(nodeId, moving, signal), notes);
  });
}

function describeVolume({ namespace, name, move }) {
  const subject = `volume ${namespace}/${name}`;
  if (!move || move.fault) return warnings([`${subject} is still on this node${move ? `: ${move.fault}` : ""}`]);
  return progressNotice(`${subject} is moving to node ${move.nodeId}`, move.copiedBytes, move.sizeBytes);
}

async function explainTasks(nodeId, movingVolumes, signal) {
  const { tasks } = await get("/v1/tasks", { nodeId, limit: TASKS_EXPLAINED_MAX }, { signal });
  const taskIds = new Map(tasks.map(({ desired }) => [`${desired.namespace}/${desired.workload}`, desired.id]));
  return Promise.all([...taskIds].map(async ([name, taskId]) => {
    const volume = movingVolumes.find((moving) => moving.taskIds.includes(taskId));
    const reason = volume ? `waiting for volume ${volume.name} to move` : await explainWorkload(name, signal);
    return h("p", {}, link(name, "workloads", ...name.split("/")), ": ", sentence(reason));
  }));
}

async function explainWorkload(name, signal) {
  const { verdict, waiting } = await get(`/v1/workloads/${name}/explain`, {}, { signal });
  return [...verdict.split("\n"), ...waiting.filter((reason) => !verdict.includes(reason))].join("; ");
}
