"""Group the tasks of a workload by slot and state, as input for the workload planner.

Tasks are classified as follows::

    same workload UID, should run, not terminated   an occupant of its slot
    same workload UID, stop requested               stopping, until its agent reports that it has terminated
    same workload UID, exited on its own            `restart_backoff` decides if the slot is done, waiting or free
    same workload UID, executes a run               not a replica; see `runs`
    another workload UID                            foreign: must be stopped

Each slot has a target generation. This is the workload's current generation, or the previous one while a rollout holds
the slot back. Occupants of any other generation are outdated, and only exits of the target generation count for the
slot.

An occupant is lost once its node has been unreachable for the workload's `lost_after_s`. Until then, its state is
unknown. The state is also unknown while the container runtime of the node has failed. `condition_evictions` decides
when such a task is replaced. A stopping task on that node is treated like a task on an unreachable node, so that it
does not block its replacement forever.
"""

from __future__ import annotations

import math
from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from cloudless.core.model import RestartPolicy, RevisionRecord, TaskState, WorkloadRecord
from cloudless.core.orchestration.condition_evictions import UNAFFECTED, Eviction, plan_eviction, runtime_grace_s
from cloudless.core.orchestration.node_downtime import node_downtime_s, return_grace_s, runtime_downtime_s
from cloudless.core.orchestration.readiness import available_in_s
from cloudless.core.orchestration.restart_backoff import SlotOutcome, evaluate_exits
from cloudless.core.registry_logins import has_new_login
from cloudless.core.scheduling import find_eviction_reason
from cloudless.core.state.cluster_view import Node, Task, View, Workload, find_runtime_failure
from cloudless.core.volumes.names import IMAGE_VOLUME


@dataclass(frozen=True, slots=True)
class Occupant:
    """A task that should be running in a slot and has not terminated.

    - `target`: the target generation of the slot.
    - `eviction_reason`: why the task must leave its node (a drain, a NO_EXECUTE taint that the workload does not
      tolerate, or a node condition), or "" if it may stay.
    - `absent_s`: how long the node has been unreachable, or None while it is reachable.
    - `available_in_s`: see `readiness`. None while the node is unreachable.
    - `drain_deadline_in_s`: the seconds until the node's drain deadline, 0 if it has passed, or None if there is no
      deadline.
    - `moving`: the task's successor is in the same slot, and is neither lost nor being evicted.
    - `condition`: the effect of the node's conditions on the task.
    - `runtime_failed`: the task is a container, and the container runtime of its node is down or hung.
    - `lost_in_s`: the seconds until the task is lost, or None if no such timer is running.
    """

    task: Task
    target: int
    eviction_reason: str
    absent_s: float | None
    lost: bool
    available_in_s: float | None
    drain_deadline_in_s: float | None = None
    moving: bool = False
    condition: Eviction = UNAFFECTED
    runtime_failed: bool = False
    lost_in_s: float | None = None

    @property
    def draining(self) -> bool:
        """Whether the task must leave its node because of a drain, a taint or a node condition."""
        return bool(self.eviction_reason)

    @property
    def displaced(self) -> bool:
        """Whether a node condition is the only reason why the task must leave its node."""
        return self.draining and self.eviction_reason == self.condition.reason

    @property
    def unknown(self) -> bool:
        """Whether the task's last report may be outdated, because its node or its container runtime is unavailable."""
        return self.absent_s is not None or self.runtime_failed

    @property
    def outdated(self) -> bool:
        return self.task.desired.task_generation != self.target

    @property
    def running(self) -> bool:
        """Whether the task is running. Without a container runtime, only a task that still serves counts."""
        if self.runtime_failed:
            return self.available_in_s is not None
        return self.absent_s is None and self.task.state is TaskState.RUNNING

    @property
    def available(self) -> bool:
        """Whether the task counts toward the workload's minimum number of available replicas."""
        return self.available_in_s == 0

    @property
    def staying(self) -> bool:
        """Whether the task can keep running on its current node."""
        return not (self.outdated or self.draining or self.lost or self.moving)


@dataclass(slots=True)
class Slot:
    """The active and terminated tasks of one replica.

    `ended` lists the tasks that exited on their own, oldest first. `has_new_login` is set if the last task could not
    pull its image and the registry login has changed since. The next task then starts without a backoff.
    `postponed_target` is the generation that is due if the slot targets an older generation in the current plan.
    With `keeps_outdated`, a new task that has finished does not replace the outdated task.
    """

    number: int
    target: int
    occupants: list[Occupant] = field(default_factory=list)
    ended: list[Task] = field(default_factory=list)
    outcome: SlotOutcome = field(default_factory=SlotOutcome)
    has_new_login: bool = False
    postponed_target: int | None = None
    keeps_outdated: bool = False

    @property
    def has_failed_update(self) -> bool:
        """Whether the new task has exited permanently, with any exit code, and the outdated task keeps running."""
        return self.keeps_outdated and self.outcome.done is not None and any(o.outdated for o in self.occupants)

    @property
    def filled(self) -> bool:
        return bool(self.occupants) or self.outcome.done is not None

    @property
    def available(self) -> bool:
        return self.outcome.done is not None or any(occupant.available for occupant in self.occupants)

    @property
    def unreachable(self) -> bool:
        """Whether any task in the slot is on an unreachable node."""
        return any(occupant.absent_s is not None for occupant in self.occupants)

    @property
    def update_started(self) -> bool:
        """Whether the rollout has started to update this replica slot. This is the case if the slot has, or had, a task
        of its target generation.
        """
        return any(not o.outdated for o in self.occupants) or self.outcome.last is not None

    @property
    def updated(self) -> bool:
        """Whether the rollout has finished updating this replica slot. This is the case if a task of the target
        generation is available or has finished.
        """
        if self.has_failed_update:
            return False
        return self.outcome.done is not None or any(o.available and not o.outdated for o in self.occupants)

    def set_target(self, target: int, policy: RestartPolicy, now_ms: int) -> None:
        """Set the template generation that this replica slot should run. `policy` is the restart policy of that
        generation.
        """
        self.target = target
        self.occupants = [replace(occupant, target=target) for occupant in self.occupants]
        self.evaluate_outcome(policy, now_ms)

    def postpone_update(self, generation: int, policy: RestartPolicy, now_ms: int) -> None:
        """Target an older generation, but keep prefetching the image of the workload's current generation."""
        self.postponed_target = self.postponed_target or self.target
        self.set_target(generation, policy, now_ms)

    def list_prefetch_occupants(self) -> list[Occupant]:
        """Return the occupants as they were before the update was postponed, so that their prefetches continue."""
        target = self.postponed_target
        return self.occupants if target is None else [replace(occupant, target=target) for occupant in self.occupants]

    def evaluate_outcome(self, policy: RestartPolicy, now_ms: int) -> None:
        """Determine from the task exits whether this replica slot is finished or in restart backoff. Only tasks of the
        target generation count.
        """
        ended = [task for task in self.ended if task.desired.task_generation == self.target]
        self.outcome = evaluate_exits(ended, policy, now_ms)
        if self.has_new_login:
            self.outcome = replace(self.outcome, resume_in_s=0.0)


@dataclass(frozen=True, slots=True)
class TaskInventory:
    """All tasks of one workload, grouped by slot.

    `stopping` lists the workload's own tasks that were asked to stop and have not been reported as terminated.
    `runs` lists the tasks of runs that have not terminated.
    `unreachable_s` maps node IDs to the seconds for which the nodes have been unreachable.
    """

    generation: int
    slots: dict[int, Slot]
    stopping: tuple[Occupant, ...]
    foreign: tuple[Task, ...]
    unreachable_s: Mapping[str, float] = field(default_factory=dict)
    runs: tuple[Occupant, ...] = ()

    def slot(self, number: int) -> Slot:
        return self.slots.get(number) or Slot(number, self.generation)


def build_task_inventory(
    view: View, workload: Workload, now_ms: int, unreachable_s: Mapping[str, float]
) -> TaskInventory:
    """Group a workload's tasks by slot. The target of every slot is the workload's current template generation."""
    record = workload.record
    target = record.task_generation
    slots: dict[int, Slot] = {}
    stopping: list[Occupant] = []
    foreign: list[Task] = []
    runs: list[Occupant] = []
    for task in tasks_of(view, record.namespace, record.name):
        number = task.desired.slot
        if task.desired.workload_uid != record.uid:
            foreign.append(task)
        elif task.desired.run:
            runs += [] if task.ended else [_build_occupant(view, workload, task, now_ms, unreachable_s)]
        elif task.active:
            slot = slots.setdefault(number, Slot(number, target))
            slot.occupants.append(_build_occupant(view, workload, task, now_ms, unreachable_s))
        elif not task.ended:
            stopping.append(_build_occupant(view, workload, task, now_ms, unreachable_s))
        elif task.wanted and not _precedes_retry(view, record, task):
            slots.setdefault(number, Slot(number, target)).ended.append(task)
    for slot in slots.values():
        if len(slot.occupants) > 1:
            slot.occupants = _mark_moving(slot.occupants)
        if slot.ended:
            slot.keeps_outdated = record.spec.rollout.prefer_start_first
            slot.ended.sort(key=lambda task: (task.desired_create_revision, task.id))
            slot.has_new_login = has_new_login(view, slot.ended[-1])
            slot.evaluate_outcome(record.spec.restart_policy, now_ms)
    return TaskInventory(target, slots, tuple(stopping), tuple(foreign), unreachable_s, tuple(runs))


def _precedes_retry(view: View, record: WorkloadRecord, task: Task) -> bool:
    """Return whether a task failed in an earlier rollout of the current template, which now gets another attempt."""
    is_reused = task.desired.task_generation == record.task_generation < record.rollout_generation
    rollout = record.spec.rollout
    is_retried = rollout.prefer_start_first or (rollout.rollback_release and task.state is not TaskState.COMPLETED)
    if not (is_retried and is_reused and record.history):
        return False
    # The newest revision was written by the change that started the current rollout.
    revision = view.entries_of(RevisionRecord).get((record.namespace, record.name, str(record.history[-1])))
    return revision is not None and task.observed_revision <= revision.mod_revision


def _mark_moving(occupants: list[Occupant]) -> list[Occupant]:
    """Mark the tasks that are being moved to another node. A task is moving if its successor is in the same slot and is
    neither lost nor draining.
    """
    viable_ids = {o.task.id for o in occupants if not (o.lost or o.draining)}
    return [replace(o, moving=True) if o.task.desired.successor_id in viable_ids else o for o in occupants]


def tasks_of(view: View, namespace: str, name: str) -> tuple[Task, ...]:
    """Return all tasks of the named workload, sorted by ID.

    Tasks of earlier workloads with the same name are included.
    """
    return tuple(view.tasks[task_id] for task_id in sorted(view.tasks_of(namespace, name)))


def _drain_deadline_in_s(node: Node | None, now_ms: int) -> float | None:
    if node is None or not node.spec.draining or not node.spec.drain_until_ms:
        return None
    return max(0.0, (node.spec.drain_until_ms - now_ms) / 1000)


def _build_occupant(
    view: View, workload: Workload, task: Task, now_ms: int, unreachable_s: Mapping[str, float]
) -> Occupant:
    record = workload.record
    node = view.nodes.get(task.desired.node_id)
    absent_s = node_downtime_s(view, task.desired.node_id, unreachable_s)
    lost_after_s, runtime_failed = record.spec.lost_after_s, find_runtime_failure(view, task) is not None
    if absent_s is not None and task.wanted and IMAGE_VOLUME in task.desired.volume_ids:
        lost_after_s = max(lost_after_s, return_grace_s(node))
    if absent_s is not None and node is not None and node.retains(task):
        lost_after_s = math.inf
    if runtime_failed and not task.wanted:
        absent_s = runtime_downtime_s(task.desired.node_id, unreachable_s)
        # `stopAfter` promises that the task never runs twice, and the agent cannot enforce it without the runtime.
        lost_after_s = math.inf if task.desired.spec.stop_after_s else runtime_grace_s(record)
    is_failed_over = task.desired.given_up and bool(task.desired.volume_ids)
    if is_failed_over and task.is_cut_off:
        absent_s = absent_s or 0.0
    lost = absent_s is not None and (absent_s >= lost_after_s or is_failed_over)
    condition = plan_eviction(view, record, task, unreachable_s) if task.wanted else UNAFFECTED
    eviction_reason = find_eviction_reason(node, record.spec.placement) if node is not None else ""
    if task.desired.owner_task_id:  # A sidecar leaves its node only together with its owner.
        condition, eviction_reason = UNAFFECTED, ""
    return Occupant(
        task=task,
        target=record.task_generation,
        eviction_reason=eviction_reason or condition.reason,
        condition=condition,
        runtime_failed=runtime_failed,
        lost_in_s=None if absent_s is None or lost or lost_after_s == math.inf else lost_after_s - absent_s,
        drain_deadline_in_s=_drain_deadline_in_s(node, now_ms),
        absent_s=absent_s,
        lost=lost,
        available_in_s=available_in_s(task, record.spec.rollout.min_ready_s, now_ms) if absent_s is None else None,
    )
