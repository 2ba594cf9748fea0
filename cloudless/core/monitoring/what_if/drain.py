"""Predict the state in which the cluster settles if a node is drained now.

Unlike a lost node, a draining node keeps running. Tasks that cannot move may stay on it, protected volumes move with
all their data, and the quorum is not affected.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace

from cloudless.core import keys
from cloudless.core.model import TaskDesired, VolumeRecord, WorkloadMode
from cloudless.core.monitoring.loss_report import ENDS, MOVES, STRANDED, TaskOutcome, VolumeOutcome
from cloudless.core.monitoring.what_if.dry_run import DryRun
from cloudless.core.monitoring.what_if.task_outcomes import build_outcome, find_stop_reason, list_unavailable_workloads
from cloudless.core.orchestration.condition_evictions import has_unmanaged_data
from cloudless.core.orchestration.task_inventory import tasks_of
from cloudless.core.orchestration.volumes.image_volumes import has_lasting_data
from cloudless.core.standbys.evacuation_causes import EvacuationCause, find_evacuation
from cloudless.core.standbys.evacuations import Evacuation, plan_evacuation
from cloudless.core.standbys.groups import list_protected_groups
from cloudless.core.standbys.undo_snapshots import warn_about_move
from cloudless.core.state.cluster_view import Task, View, list_records
from cloudless.core.state.releases import has_compose_service
from cloudless.core.text.compose_nouns import to_compose_nouns
from cloudless.core.volumes.moves import find_active_moves, switch_to_copies
from cloudless.core.volumes.names import IMAGE_VOLUME
from cloudless.errors import Conflict

STAYS, FINISHES = "stays", "finishes"
FUTURE_DEADLINE_MS = 3_600_000
"""The clock of a dry run does not advance, so any deadline in the future has the same effect."""


@dataclass(frozen=True, slots=True, kw_only=True)
class DrainReport:
    """`PredictDrainResponse` describes the fields."""

    tasks: tuple[TaskOutcome, ...]
    volumes: tuple[VolumeOutcome, ...]
    unavailable_workloads: tuple[str, ...]
    interrupted_workloads: tuple[str, ...]
    data_warnings: tuple[str, ...]


class _DrainRun(DryRun):
    """A dry run that records the volume moves, and the workloads that have no replica at some point."""

    def __init__(self, view: View, node_id: str, now_ms: int) -> None:
        super().__init__(view, (), now_ms)
        self.node_id = node_id
        self.interrupted: set[tuple[str, str]] = set()
        self.destinations: dict[str, str] = {}
        self.obstacles: dict[str, str] = {}
        for task_id in view.tasks_on(node_id):
            self._mark_affected(view.tasks[task_id].desired)
        for ref in sorted(self.plans.keys() & view.workloads.keys()):
            record = view.workloads[ref].record
            rollout = replace(record.spec.rollout, min_ready_s=0.0)  # This time would never pass in a dry run.
            self.view.put(keys.workload(*ref), replace(record, spec=replace(record.spec, rollout=rollout)))

    def drain(self, until_ms: int) -> None:
        spec = replace(self.view.nodes[self.node_id].spec, cordoned=True, draining=True, drain_until_ms=until_ms)
        self.view.put(keys.node_spec(self.node_id), spec)
        for _ in range(len(self.view.tasks_on(self.node_id))):  # Some workloads move only one task at a time.
            revision = self.view.revision
            self.settle(0.0)
            if self.view.revision == revision:
                return

    def move_volumes(self) -> None:
        self._complete_moves()
        evacuation = Evacuation(EvacuationCause.DRAIN, self.now_ms)
        for group in list_protected_groups(self.view):
            if group.node_id != self.node_id or find_evacuation(self.view, group) is None:
                continue
            try:
                self.view.apply(filter(None, [plan_evacuation(self.view, group, evacuation)]))
            except Conflict as error:
                self.obstacles |= dict.fromkeys(group.ids, error.message)
            self._complete_moves()

    def list_replicas(self, namespace: str, workload: str) -> list[Task]:
        return [task for task in self.list_reachable_tasks(namespace, workload) if task.active and not task.desired.run]

    def _complete_moves(self) -> None:
        for volumes in find_active_moves(self.view).values():
            first = volumes[0].record
            if first.node_id == self.node_id and first.move is not None:
                self.destinations |= {volume.record.id: first.move.node_id for volume in volumes}
                self._record_interruptions({volume.record.id for volume in volumes})
                self.view.apply([switch_to_copies(self.view, volumes)])
                self.settle(0.0)

    def _report_tasks(self) -> None:
        self._record_interruptions(set())
        super()._report_tasks()

    def _record_interruptions(self, moving_ids: set[str]) -> None:
        for ref in self.plans:
            started = (task.desired for task in self.list_replicas(*ref) if task.observed is not None)
            if not any(moving_ids.isdisjoint(task.volume_ids.values()) for task in started):
                self.interrupted.add(ref)


def predict_drain(view: View, node_id: str, now_ms: int, *, has_deadline: bool = False) -> DrainReport:
    """Return the effects of a drain. A deadline is assumed to pass after everything that can move has moved."""
    run = _DrainRun(view, node_id, now_ms)
    run.drain(now_ms + FUTURE_DEADLINE_MS if has_deadline else 0)
    run.move_volumes()
    if has_deadline:
        run.drain(now_ms)
    tasks = [_describe_task(run, task.desired) for task in _list_affected_tasks(view, run)]
    stopped = [task for task in tasks if task.outcome != STAYS]
    moved = [view.tasks[task.task_id] for task in tasks if task.outcome == MOVES]
    interrupted = run.interrupted & {(task.desired.namespace, task.desired.workload) for task in moved}
    volumes = (record for record in list_records(view, VolumeRecord) if record.node_id == node_id)
    return DrainReport(
        tasks=tuple(sorted(tasks, key=lambda task: (task.namespace, task.workload, task.slot, task.task_id))),
        volumes=tuple(_describe_volume(run, record, now_ms) for record in volumes),
        unavailable_workloads=tuple(list_unavailable_workloads(view, run, stopped)),
        interrupted_workloads=tuple("/".join(ref) for ref in sorted(interrupted)),
        data_warnings=tuple(warning for task in stopped for warning in _warn_about_data(view, run, task)),
    )


def _list_affected_tasks(before: View, run: _DrainRun) -> Iterator[Task]:
    """Yield the node's tasks, and the tasks on other nodes that are preempted or follow their placement group."""
    for task in (task for ref in sorted(run.plans) for task in tasks_of(before, *ref) if task.active):
        if task.desired.node_id == run.node_id or find_stop_reason(run.view, task):
            yield task


def _describe_task(run: _DrainRun, task: TaskDesired) -> TaskOutcome:
    workload, predicted = run.view.workloads.get((task.namespace, task.workload)), run.view.tasks.get(task.id)
    if workload is None or workload.record.deleted_at_ms:
        return build_outcome(task, ENDS, "it is being deleted")
    if task.run and task.node_id != run.node_id:
        return build_outcome(task, ENDS, f"run {task.run} is interrupted")
    if task.run:
        limit = ", and stops it at the deadline" if run.view.nodes[run.node_id].spec.drain_until_ms else ""
        return build_outcome(task, FINISHES, f"the drain waits for run {task.run}{limit}")
    is_per_node = workload.record.spec.mode is WorkloadMode.PER_NODE
    replicas = [] if is_per_node else [replica.desired for replica in run.list_replicas(task.namespace, task.workload)]
    node_ids = {replica.node_id for replica in replicas if replica.slot == task.slot}
    if run.node_id in node_ids or (predicted is not None and predicted.active and not node_ids):
        return build_outcome(task, STAYS, _explain_obstacle(run, task))
    if is_per_node:
        return build_outcome(task, ENDS, "it runs once on each node")
    if node_ids:
        return build_outcome(task, MOVES, to_node_id=min(node_ids))
    return build_outcome(task, STRANDED, _explain_obstacle(run, task))


def _explain_obstacle(run: _DrainRun, task: TaskDesired) -> str:
    keeps_data = has_lasting_data(run.view, run.view.workloads[task.namespace, task.workload].record, task.slot)
    volume_ids = {volume_id for mount, volume_id in task.volume_ids.items() if keeps_data or mount != IMAGE_VOLUME}
    for record in list_records(run.view, VolumeRecord) if volume_ids else ():
        if record.id in volume_ids and record.node_id == run.node_id:
            return f"volume {record.name} stays on node {run.node_id}"
    plan = run.plans[task.namespace, task.workload]
    diagnoses = (diagnosis.text for slot, diagnosis in plan.unplaced if slot == task.slot)
    reason = next(diagnoses, "") or next(iter(plan.waiting), "")
    return to_compose_nouns(reason) if has_compose_service(run.view, task.namespace, task.workload) else reason


def _describe_volume(run: _DrainRun, record: VolumeRecord, now_ms: int) -> VolumeOutcome:
    outcome = VolumeOutcome(namespace=record.namespace, name=record.name, node_id=record.node_id, loss_s=0.0)
    if record.id in run.destinations:
        return replace(
            outcome, outcome=MOVES, to_node_id=run.destinations[record.id], reason=warn_about_move(record, now_ms)
        )
    if record.protection is None:
        return replace(outcome, outcome=STAYS, reason="a drain moves only volumes with a standby")
    return replace(outcome, outcome=STAYS, reason=run.obstacles.get(record.id, "the node's disk is unavailable"))


def _warn_about_data(before: View, run: _DrainRun, outcome: TaskOutcome) -> Iterator[str]:
    task, subject = before.tasks[outcome.task_id], f"{outcome.task_id} of {outcome.namespace}/{outcome.workload}"
    if task.observed is not None and task.observed.ephemeral_paths and outcome.outcome != FINISHES:
        yield f"{subject} loses the data in {', '.join(task.observed.ephemeral_paths)}"
    if outcome.outcome != MOVES:
        return
    if has_unmanaged_data(task._replace(observed=None)):
        yield f"{subject} leaves the data in its host paths on node {outcome.from_node_id}"
    volume_id, info = task.desired.volume_ids.get(IMAGE_VOLUME), before.nodes[outcome.from_node_id].info
    has_data = info is not None and any(volume.id == volume_id and volume.has_data for volume in info.volumes)
    if has_data and volume_id not in run.destinations:
        yield f"{subject} restarts with an empty volume, because its data stays on node {outcome.from_node_id}"
