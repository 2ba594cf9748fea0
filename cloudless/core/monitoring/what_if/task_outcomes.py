"""Compare the tasks before and after a dry run."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence

from cloudless.core.artifacts.pinned_versions import list_pins
from cloudless.core.artifacts.replica_placement import list_sources
from cloudless.core.model import TaskDesired, WorkloadMode
from cloudless.core.model.storage.standby_download import STANDBY_DOWNLOAD_FAILED
from cloudless.core.monitoring.loss_report import ENDS, MOVES, STOPS, STRANDED, TaskOutcome
from cloudless.core.monitoring.what_if.dry_run import DryRun
from cloudless.core.orchestration.condition_evictions import has_unmanaged_data
from cloudless.core.orchestration.task_inventory import tasks_of
from cloudless.core.orchestration.volumes.image_volumes import has_lasting_data
from cloudless.core.orchestration.workload_planner import WorkloadPlan
from cloudless.core.state.cluster_view import Task, View
from cloudless.core.volumes.image_volumes import IMAGE_MOUNT
from cloudless.core.volumes.names import build_volume_name
from cloudless.core.volumes.volume_lookup import find_volume


def list_task_outcomes(before: View, run: DryRun, lost_node_ids: Collection[str]) -> Iterator[TaskOutcome]:
    """Yield an outcome for each task that is on a lost node, or that the leader stops because of the loss."""
    for ref, plan in sorted(run.plans.items()):
        replicas = {t.desired.slot: t for t in run.list_reachable_tasks(*ref) if t.active and not t.desired.run}
        for task in (task for task in tasks_of(before, *ref) if task.active):
            is_lost = task.desired.node_id in lost_node_ids
            stop_reason = "" if is_lost else find_stop_reason(run.view, task)
            if is_lost and (reason := _explain_end(before, task.desired)):
                yield build_outcome(task.desired, ENDS, reason)
            elif is_lost or stop_reason:
                replacement = None if task.desired.run else replicas.get(task.desired.slot)
                yield _describe_replacement(run.view, plan, task, replacement, stop_reason)


def list_outcomes_without_quorum(view: View, lost_node_ids: Collection[str]) -> Iterator[TaskOutcome]:
    for task in (task.desired for task in view.tasks.values() if task.active):
        if task.node_id not in lost_node_ids:
            if task.fence is not None or task.spec.stop_after_s:
                cause = "a volume with automatic failover" if task.fence is not None else "`stopAfter`"
                yield build_outcome(task, STOPS, f"a task with {cause} stops without a quorum")
        elif reason := _explain_end(view, task):
            yield build_outcome(task, ENDS, reason)
        else:
            yield build_outcome(task, STRANDED, "no task is replaced without a quorum")


def list_unavailable_workloads(before: View, run: DryRun, outcomes: Sequence[TaskOutcome]) -> Iterator[str]:
    """Yield the workloads of which no replica moves and no replica keeps running."""
    replicas = [task for task in outcomes if not before.tasks[task.task_id].desired.run]
    moved = {(task.namespace, task.workload) for task in replicas if task.outcome == MOVES}
    affected = {(task.namespace, task.workload, task.slot) for task in replicas}
    for ref in sorted({(task.namespace, task.workload) for task in replicas} - moved):
        remaining = (task.desired for task in run.list_reachable_tasks(*ref) if task.active and not task.desired.run)
        if all((*ref, task.slot) in affected for task in remaining):
            yield "/".join(ref)


def find_stop_reason(after: View, task: Task) -> str:
    """Return why a task on a remaining node was stopped. A rollout stops outdated tasks regardless of the loss."""
    predicted, workload = after.tasks.get(task.id), after.workloads.get((task.desired.namespace, task.desired.workload))
    if predicted is None or predicted.wanted or workload is None:
        return ""
    return predicted.desired.reason if task.desired.task_generation == workload.record.task_generation else ""


def _explain_end(view: View, task: TaskDesired) -> str:
    workload = view.workloads.get((task.namespace, task.workload))
    if workload is None or workload.record.deleted_at_ms:
        return "the workload is being deleted"
    if task.run:
        return f"run {task.run} is interrupted"
    return "the workload runs one task per node" if workload.record.spec.mode is WorkloadMode.PER_NODE else ""


def _describe_replacement(
    after: View, plan: WorkloadPlan, task: Task, replacement: Task | None, stop_reason: str
) -> TaskOutcome:
    if replacement is None:
        return build_outcome(task.desired, STRANDED, stop_reason, _explain_wait(after, plan, task.desired))
    for pin in list_pins(replacement.desired.spec):
        if not list_sources(after, task.desired.namespace, pin.digest, requester=""):
            return build_outcome(task.desired, STRANDED, f"no remaining node stores {pin.kind.value} {pin.name}")
    node_id = replacement.desired.node_id
    return build_outcome(task.desired, MOVES, stop_reason, *_list_warnings(after, task, node_id), to_node_id=node_id)


def _explain_wait(after: View, plan: WorkloadPlan, task: TaskDesired) -> str:
    volumes = [volume for volume in task.spec.volumes if volume.persistent]
    if has_lasting_data(after, after.workloads[task.namespace, task.workload].record, task.slot):
        volumes.append(IMAGE_MOUNT)
    for volume in volumes:
        stored = find_volume(after, task.namespace, build_volume_name(task.workload, volume, task.slot))
        if stored is not None and (node := after.nodes.get(stored.record.node_id)) is not None and not node.reachable:
            return f"volume {stored.record.name} is on node {node.id}"
    diagnosis = next((diagnosis for slot, diagnosis in plan.unplaced if slot == task.slot), None)
    if diagnosis is not None:
        return diagnosis.text
    return next(iter(plan.waiting), "the task is not replaced while its node is unreachable")


def _list_warnings(after: View, task: Task, node_id: str) -> Iterator[str]:
    if has_unmanaged_data(task):
        yield "data in host paths and anonymous volumes does not move"
    info = after.nodes[node_id].info
    for condition in info.conditions if info is not None and task.desired.volume_ids else ():
        if condition.kind == STANDBY_DOWNLOAD_FAILED:
            yield f"the task may not start, because node {node_id} {condition.message}"


def build_outcome(task: TaskDesired, outcome: str, *reasons: str, to_node_id: str = "") -> TaskOutcome:
    return TaskOutcome(
        namespace=task.namespace,
        workload=task.workload,
        slot=task.slot,
        task_id=task.id,
        from_node_id=task.node_id,
        to_node_id=to_node_id,
        outcome=outcome,
        reason="; ".join(filter(None, reasons)),
    )
