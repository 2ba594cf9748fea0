"""Decide which tasks of a workload to stop because of drains, moves, updates or duplicates.

A running task is stopped only if there is a reason to stop it *and* its replacement is available, or enough other
replicas are. Otherwise the plan describes what it is waiting for and when to plan again. `slot_reconciler` decides
which tasks to start.

A rebalancing move that does not succeed times out or is canceled.
The old task is marked with the ID of its successor. While the successor is in the slot and can stay on its node, the
old task waits to be stopped. If the successor fails or does not become available in time, the mark remains, so the task
is not moved again. If the successor's node is lost or drained, the successor is stopped and the mark is cleared,
because another attempt may succeed.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import islice

from cloudless.core import keys
from cloudless.core.model import Rollout, WorkloadMode, WorkloadRecord
from cloudless.core.orchestration.condition_evictions import has_unmanaged_data
from cloudless.core.orchestration.prefetch.prefetch_planner import LOOKAHEAD_MAX, PrefetchPlanner
from cloudless.core.orchestration.reconcile_policy import (
    keeps_lost_task,
    may_keep_original,
    rank_duplicates,
    remaining_grace_s,
)
from cloudless.core.orchestration.revisions import find_template
from cloudless.core.orchestration.rollout_limits import NO_LIMITS, RolloutLimits
from cloudless.core.orchestration.slot_selection import is_blocked_by_replica, task_rank
from cloudless.core.orchestration.task_inventory import Occupant, Slot, TaskInventory
from cloudless.core.orchestration.task_start_requests import OutgoingTask, describe_loss
from cloudless.core.orchestration.task_transactions import DecisionStamp, Template, stop_task
from cloudless.core.orchestration.volumes.move_restarts import follows_protected_volume
from cloudless.core.plan import Change, PutRecord
from cloudless.core.reason_codes import ReasonCode
from cloudless.core.scheduling import FreeCapacity
from cloudless.core.state.cluster_view import Task, View, Workload
from cloudless.core.tasks.task_template import build_task_spec
from cloudless.core.waits import Wait, WaitReason


@dataclass(slots=True)
class StopPlanner:
    """Collects the task stops of one workload plan.

    The fields after `limits` accumulate the result. `blockers` repeats the `waiting` messages that need an operator.
    """

    view: View
    workload: Workload
    inventory: TaskInventory
    stamp: DecisionStamp
    capacity: FreeCapacity
    limits: RolloutLimits = NO_LIMITS
    changes: list[Change] = field(default_factory=list)
    waiting: list[Wait] = field(default_factory=list)
    blockers: list[str] = field(default_factory=list)
    deadlines: list[float] = field(default_factory=list)
    _stopped: dict[str, Occupant] = field(default_factory=dict)
    _templates: dict[int, Template] = field(default_factory=dict)
    _stop_first_reasons: dict[str, str] = field(default_factory=dict)
    _prefetch: PrefetchPlanner = field(init=False)

    def __post_init__(self) -> None:
        self._prefetch = PrefetchPlanner(
            self.view, self.workload.record, partial(_get_template, self.view, self.workload.record, self._templates)
        )

    def plan_prefetches(self) -> None:
        """Add the changes that request or cancel image prefetches. Call this after all stops have been planned."""
        remaining = (
            o
            for slot in self.inventory.slots.values()
            for o in slot.list_prefetch_occupants()
            if o.task.id not in self._stopped
        )
        self.changes.extend(self._prefetch.plan_changes(remaining, self.stamp))

    def _wait(self, reason: WaitReason, message: str) -> None:
        self.waiting.append(reason.describe(message))

    def _template(self, generation: int) -> Template:
        return self._prefetch.get_template(generation)

    def _request_images(self, outdated: Iterable[Occupant]) -> list[Occupant]:
        """Request the new image for the tasks that need it before they can stop. Return these tasks."""
        waiting = [occupant for occupant in outdated if self._prefetch.must_wait(occupant)]
        self._prefetch.request(waiting)
        for occupant in waiting:
            task, image = occupant.task.desired, self._template(occupant.target).spec.image
            message = f"task {task.id} keeps running until node {task.node_id} has fetched image {image}"
            self._wait(WaitReason.TASKS_STARTING, message)
        return waiting

    def _remaining_tasks(self, slot: Slot) -> list[Occupant]:
        """Return the active tasks of a replica slot, excluding tasks that are about to be stopped. The preferred task
        comes first.
        """
        if not self._stopped and len(slot.occupants) < 2:
            return slot.occupants
        return sorted((o for o in slot.occupants if o.task.id not in self._stopped), key=task_rank)

    def _stop(self, occupant: Occupant, reason: str, replaced_by: Task | None = None, *, code: str = "") -> None:
        self._stopped[occupant.task.id] = occupant
        self.capacity.mark_stopping(occupant.task)
        if replaced_by is not None and replaced_by.desired.successor_id == occupant.task.id and not occupant.staying:
            self.changes.append(cancel_successor(occupant.task, replaced_by, self.stamp, reason))
        else:
            self.changes.append(stop_task(occupant.task, self.stamp, reason, replaced_by=replaced_by, reason_code=code))

    def _stop_all(self, occupants: Iterable[Occupant], reason: str) -> None:
        for occupant in occupants:
            self._stop(occupant, reason)

    def _prune_slot(self, slot: Slot) -> OutgoingTask | None:
        """Stop the tasks that a slot no longer needs.

        If the only remaining task must be replaced, return that task.
        """
        done = slot.outcome.done
        remaining = self._remaining_tasks(slot)
        if done is not None:
            if slot.has_failed_update:
                remaining = [o for o in remaining if o.lost or not o.outdated]
            self._stop_all(remaining, f"task {done.id} has finished")
            return None
        staying = [o for o in remaining if o.staying]
        leaving = [o for o in remaining if not o.staying]
        if staying:
            staying = self._resolve_duplicates(staying)
            for old in leaving:
                self._finish_move(old, staying[0])
            return None
        self._stop_all(leaving[1:], "another task occupies its slot")
        if not leaving:
            return None
        first = leaving[0]
        if self._must_stay_with_data(first):
            message = (
                f"cannot replace task {first.task.id} until Docker is available on node {first.task.desired.node_id}, "
                f"which stores the task's data; to start a new task without that data, run `cloudless task stop "
                f"{first.task.id}`"
            )
            self.blockers.append(message)
            self._wait(WaitReason.NODE_CONDITION, f"slot {slot.number}: {message}")
            return None
        if self._is_idle(first) and not self.limits.side_by_side:
            self._stop(first, "outdated and not running")
            return None
        return OutgoingTask(slot, first)

    def _must_stay_with_data(self, occupant: Occupant) -> bool:
        """Return whether an update must wait for the container runtime, because the new task would start on another
        node without the data of the old task. A persistent volume already binds the new task to the node.
        """
        return (
            occupant.outdated
            and occupant.runtime_failed
            and not (occupant.draining or occupant.task.desired.volume_ids)
            and self.workload.record.spec.mode is not WorkloadMode.PER_NODE
            and has_unmanaged_data(occupant.task)
        )

    def _resolve_duplicates(self, staying: list[Occupant]) -> list[Occupant]:
        """Stop the duplicate tasks in a replica slot, so that only one task remains.

        Such duplicates occur when a node reconnects or a drain is canceled.
        """
        if len(staying) < 2:
            return staying
        settling_s = remaining_grace_s(self.view, staying, self.stamp.now_ms)
        if may_keep_original(self.workload.record) and settling_s > 0:
            self.deadlines.append(settling_s)
            self._wait(
                WaitReason.NODE_UNAVAILABLE,
                f"slot {staying[0].task.desired.slot} is waiting for task status from a node that has just reconnected",
            )
            return staying
        staying = rank_duplicates(self.view, self.workload.record.spec.reconcile, staying)
        for loser in staying[1:]:
            winner = staying[0]
            self._stop(loser, f"task {winner.task.id} occupies its slot", self._task_if_available(winner))
        return staying

    @staticmethod
    def _task_if_available(occupant: Occupant) -> Task | None:
        """Return the task to use as a precondition for stopping another task, or None if this task is not available."""
        return occupant.task if occupant.available else None

    def _finish_move(self, old: Occupant, new: Occupant) -> None:
        deadline_s = self._successor_deadline_in_s(old, new)
        if old.lost:
            if not keeps_lost_task(self.workload.record, old, new):
                self._stop(old, describe_loss(old), self._task_if_available(new))
        elif self.limits.side_by_side and old.outdated and not old.draining:
            return  # All old tasks stop together. The rollout reports what it is waiting for.
        elif new.available:
            self._stop(old, f"replaced by {new.task.id}", new.task)
        elif self._is_idle(old):
            self._stop(old, "outdated and not running")
        elif old.displaced and old.runtime_failed and not old.running:
            # Otherwise the exit that is reported when the runtime returns could mark the slot as finished.
            self._stop(old, old.eviction_reason)
        elif deadline_s is not None and not deadline_s:
            self._stop(
                new,
                f"timed out waiting for this task to become available as the replacement for task {old.task.id}",
                self._task_if_available(old),
            )
        else:
            self.deadlines.extend([] if deadline_s is None else [deadline_s])
            self._wait(
                WaitReason.TASKS_STARTING,
                f"task {old.task.id} keeps running until task {new.task.id} has been ready for long enough"
                if new.available_in_s
                else f"task {old.task.id} keeps running until task {new.task.id} is running and ready",
            )

    def _successor_deadline_in_s(self, old: Occupant, new: Occupant) -> float | None:
        """Return the seconds until a rebalancing move times out. Return None if the old task must stop even if the move
        fails.
        """
        if not old.moving or old.draining:
            return None
        return successor_deadline_in_s(self.workload.record, new.task, self.stamp.now_ms)

    def _is_idle(self, occupant: Occupant) -> bool:
        is_down = occupant.outdated and not occupant.running and occupant.absent_s is None
        return is_down and not self._prefetch.must_wait(occupant)

    def _wait_for_loss(self, occupants: Iterable[Occupant]) -> None:
        for occupant in occupants:
            task = occupant.task.desired
            if occupant.lost_in_s is not None:
                self.deadlines.append(occupant.lost_in_s)
                recovery = "can run containers again" if occupant.runtime_failed else "reconnects"
                self._wait(
                    WaitReason.NODE_UNAVAILABLE,
                    f"task {task.id} will be considered lost in {occupant.lost_in_s:.0f} s unless node {task.node_id} "
                    f"{recovery}",
                )
            elif occupant.runtime_failed and not occupant.task.wanted and not occupant.lost:
                self._wait(
                    WaitReason.NODE_CONDITION,
                    f"task {task.id} cannot be stopped until Docker is available on node {task.node_id}, and "
                    "`stopAfter` forbids starting its replacement before that",
                )

    def _wait_for_conditions(self, kept: Iterable[Slot]) -> None:
        """Report the tasks that stay on a node despite its condition, and plan again when a grace period ends."""
        for occupant in (o for slot in kept for o in self._remaining_tasks(slot)):
            if occupant.condition.waiting:
                self._wait(WaitReason.NODE_CONDITION, occupant.condition.waiting)
            if occupant.condition.due_s is not None:
                self.deadlines.append(occupant.condition.due_s)

    def _wait_for_availability(self, kept: Iterable[Slot]) -> None:
        """Schedule the planner to run again when a ready task is due to become available."""
        self.deadlines.extend(
            o.available_in_s for slot in kept for o in self._remaining_tasks(slot) if o.available_in_s
        )

    def _enforce_drain_deadlines(self, kept: Iterable[Slot]) -> None:
        """Stop the tasks that are still on a node whose drain deadline has passed."""
        for occupant in [o for slot in kept for o in self._remaining_tasks(slot) if o.drain_deadline_in_s is not None]:
            if occupant.drain_deadline_in_s:
                self.deadlines.append(occupant.drain_deadline_in_s)
            else:
                node_id = occupant.task.desired.node_id
                self._stop(occupant, f"the drain deadline of node {node_id} has passed")

    def _stop_unplaced_evictions(self, kept: Sequence[Slot], evicted: Sequence[Occupant]) -> None:
        """Continue a node drain by stopping the tasks for which no other node was found. Tasks are stopped only while
        enough replicas stay available. A task that leaves because of a node condition stays, as its node may recover.
        """
        evicted = [occupant for occupant in evicted if not occupant.displaced]
        unbound = [occupant for occupant in evicted if not follows_protected_volume(self.view, occupant.task)]
        to_stop = self._select_stoppable(kept, unbound, self.workload.record.spec.rollout)
        self._stop_all(to_stop, "the task's node is being drained, and enough other replicas are available")
        if len(to_stop) < len(evicted):
            count = len(evicted) - len(to_stop)
            message = f"{count} tasks remain on draining nodes until another node has capacity for them"
            self._wait(WaitReason.REMAINING_WORK, message)

    def _select_stoppable(self, kept: Sequence[Slot], evicted: Sequence[Occupant], rollout: Rollout) -> list[Occupant]:
        """Return the tasks that can be stopped without violating the minimum availability.

        The result includes all unavailable tasks on reachable nodes, and as many available tasks as the workload can
        spare.
        """
        spare = max(0, self._count_available(kept) - rollout.available_least(self.workload.record.spec.replicas))
        idle = [occupant for occupant in evicted if occupant.absent_s is None and not occupant.available]
        return [*idle, *[occupant for occupant in evicted if occupant.available][:spare]]

    def _stop_before_replacement(self, kept: Sequence[Slot], outdated: Sequence[Occupant], min_available: int) -> None:
        """Stop outdated tasks before their replacements start, without violating the minimum availability.

        The update does not wait for a replica that is blocked as a second database server, because that replica can
        never run alongside the first server.
        """
        available = self._count_available(kept)
        blocked = [slot for slot in kept if any(map(is_blocked_by_replica, self._remaining_tasks(slot)))]
        min_available -= sum(1 for slot in blocked if not self._is_available(slot))
        outdated = sorted(outdated, key=self._prefetch.must_wait)  # A slow node does not delay the other nodes.
        unready = [o for o in outdated if o.running and not o.available]
        ready = [o for o in outdated if o.available]
        due = [
            *unready[: max(0, available + len(unready) - min_available)],
            *ready[: max(0, available - min_available)],
        ]
        if due:
            self._request_images(due)
            self._prefetch.request(islice(filter(self._prefetch.must_wait, outdated), len(due) + LOOKAHEAD_MAX))
        to_stop = [occupant for occupant in due if not self._prefetch.must_wait(occupant)]
        for occupant in to_stop:
            if reason := self._stop_first_reasons.get(occupant.task.id):
                self._stop(occupant, f"the old task stops first because {reason}", code=ReasonCode.STOPS_FIRST)
            else:
                self._stop(occupant, "the task is outdated and must terminate before its replacement starts")
        if len(outdated) > len(to_stop):
            count = len(outdated) - len(to_stop)
            self._wait(
                WaitReason.REMAINING_WORK,
                f"the rollout has not yet replaced {count} outdated {'task' if count == 1 else 'tasks'}",
            )

    def _count_available(self, kept: Sequence[Slot]) -> int:
        return sum(1 for slot in kept if self._is_available(slot))

    def _is_available(self, slot: Slot) -> bool:
        return slot.outcome.done is not None or any(o.available for o in self._remaining_tasks(slot))


def _get_template(view: View, record: WorkloadRecord, cache: dict[int, Template], generation: int) -> Template:
    """Return the template of a generation, or the current template if that generation is no longer stored."""
    template = cache.get(generation)
    if template is None:
        spec = find_template(view, record, generation)
        current = Template(record.task_generation, build_task_spec(record.spec))
        template = cache[generation] = current if spec is None else Template(generation, spec)
    return template


SUCCESSOR_DEADLINE_S = 600.0
"""How long a successor may take to become available if the workload has no progress deadline."""


def successor_deadline_in_s(record: WorkloadRecord, successor: Task, now_ms: int) -> float:
    """Return how many more seconds a replacement task has to become available. Return 0 if its deadline has passed."""
    allowed_s = record.spec.rollout.progress_deadline_s or SUCCESSOR_DEADLINE_S
    passed_s = (now_ms - successor.desired.created_at_ms) / 1000
    # A clock that moved backward must not extend the wait.
    return max(0.0, allowed_s - passed_s) if passed_s >= 0 else 0.0


def cancel_successor(successor: Task, old: Task, stamp: DecisionStamp, reason: str) -> Change:
    """Return the change that cancels a task move. The change stops the replacement task and clears `successor_id` on
    the old task.

    The change applies only if the old task is unchanged.
    """
    unmarked = replace(old.desired, successor_id="", term=stamp.term)
    stop = stop_task(successor, stamp, reason, replaced_by=old)
    return replace(stop, puts=(*stop.puts, PutRecord(keys.task_desired(old.id), unmarked)))
