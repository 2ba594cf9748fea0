// Apply changes from the watch stream to the store. The stream contains complete tasks, rollouts and events. Nodes and
// workloads have fields that the coordinator computes (phases and totals), so they are only marked as outdated here,
// and `Refresh` fetches them again.

export const KINDS = [
  "coordinator", "election", "suspicion", "node-spec", "node-info", "node-status", "workload", "task-desired",
  "task-observed", "event", "rollout", "join", "replacement", "autopilot-status",
];
export const EVENTS_MAX = 2000;
const ENDED = new Set(["COMPLETED", "FAILED", "STOPPED"]);
const RUNTIME_FAILURES = new Set(["runtime-down", "runtime-hung"]);

export function fold(store, due, changes) {
  for (const change of changes) {
    const parts = change.key.split("/");
    const record = change.deleted ? null : change.record;
    switch (change.kind) {
      case "task-desired":
        foldDesired(store, due, parts.at(-2), record?.taskDesired ?? null, change.revision);
        break;
      case "task-observed":
        foldObserved(store, due, parts.at(-2), record?.taskObserved ?? null, change.revision);
        break;
      case "node-spec": case "node-info": case "node-status":
        due.node(parts.at(-2), true);
        break;
      case "workload":
        due.workload(`${parts.at(-3)}/${parts.at(-2)}`);
        break;
      case "rollout":
        store.putRollout(`${parts.at(-2)}/${parts.at(-1)}`, record?.rollout ?? null, Number(change.revision));
        break;
      case "event":
        if (record?.event) addEvents(store, [record.event]);
        break;
      default:
        due.cluster();
    }
  }
}

function foldDesired(store, due, id, desired, revision) {
  const held = store.tasks.get(id);
  if (desired) store.putTask(slim({ desired, observed: held?.observed, revision }));
  else store.dropTask(id);
  const of = desired ?? held?.desired;
  if (of) markDue(due, of);
}

function foldObserved(store, due, id, observed, revision) {
  const held = store.tasks.get(id);
  if (!held) return;
  store.putTask({ ...held, observed: observed ?? undefined, revision });
  markDue(due, held.desired);
}

function markDue(due, desired) {
  due.node(desired.nodeId, false);
  due.workload(`${desired.namespace}/${desired.workload}`);
}

export function addEvents(store, found) {
  const fresh = found.filter((event) => !store.eventIds.has(event.id));
  if (!fresh.length) return;
  fresh.forEach((event) => store.eventIds.add(event.id));
  store.events.push(...fresh);
  while (store.events.length > EVENTS_MAX) store.eventIds.delete(store.events.shift().id);
  store.touch("events");
}

// Return a task without its spec. Lists do not need the specs of up to 20,000 tasks, and the task detail page fetches
// the spec separately. Only the executor is kept, because the display state depends on it.
export function slim(task) {
  const { spec, ...desired } = task.desired;
  const slot = Number(desired.slot ?? 0);
  return { desired: { ...desired, slot, executor: spec?.executor }, observed: task.observed, revision: task.revision };
}

// Return the display state of a task, using the same rules as the coordinator. A task is PENDING until its first status
// report, and UNKNOWN while its node is unreachable or the container runtime that runs the task has failed.
export function stateOf(store, task) {
  const observed = task.observed?.state?.replace("TASK_STATE_", "");
  if (observed && ENDED.has(observed)) return observed;
  const node = store.nodes.get(task.desired.nodeId);
  if (node?.status?.reachability === "REACHABILITY_UNREACHABLE" || node?.phase === "OFFLINE") return "UNKNOWN";
  const runtimeFailed = node?.info?.conditions?.some(({ kind, warning }) => RUNTIME_FAILURES.has(kind) && !warning);
  if (runtimeFailed && task.desired.executor === "EXECUTOR_KIND_DOCKER") return "UNKNOWN";
  return observed && observed !== "UNSPECIFIED" ? observed : "PENDING";
}

export function ended(task) {
  return ENDED.has(task.observed?.state?.replace("TASK_STATE_", ""));
}
