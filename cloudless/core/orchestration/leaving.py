"""Which tasks in the slots of a workload stop, for whom, and when: drains, moves, what is one too many.

A task that runs stops when something speaks against it *and* another one is available, or enough others are. What is
waited for is said in words, with the time to look again. Who starts instead is decided in `slot_reconciler`.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field

from cloudless.core.model import Rollout
from cloudless.core.orchestration.census import Census, Occupant, Slot
from cloudless.core.orchestration.changes import Decider, stop_task
from cloudless.core.orchestration.course import OPEN, Course
from cloudless.core.orchestration.reconcile import choose, find_settling_s, may_return, may_win
from cloudless.core.orchestration.slots import by_merit, is_blocked_by_replica
from cloudless.core.orchestration.succession import remaining_s, take_back
from cloudless.core.orchestration.wants import Leaver, why_lost
from cloudless.core.plan import Change
from cloudless.core.scheduling import FreeCapacity
from cloudless.core.state.view import Task, View, Workload


@dataclass(slots=True)
class StopPlanner:
    """What a plan stops. The fields below `course` are the plan in the making."""

    view: View
    workload: Workload
    census: Census
    decider: Decider
    capacity: FreeCapacity
    course: Course = OPEN
    changes: list[Change] = field(default_factory=list)
    waiting: list[str] = field(default_factory=list)
    deadlines: list[float] = field(default_factory=list)
    _stopped: dict[str, Occupant] = field(default_factory=dict)

    def _present(self, slot: Slot) -> list[Occupant]:
        """The slot's occupants that this plan has not stopped, best first."""
        if not self._stopped and len(slot.occupants) < 2:
            return slot.occupants
        return sorted((o for o in slot.occupants if o.task.id not in self._stopped), key=by_merit)

    def _stop(self, occupant: Occupant, reason: str, replaced_by: Task | None = None) -> None:
        self._stopped[occupant.task.id] = occupant
        self.capacity.leave(occupant.task)
        if replaced_by is not None and replaced_by.desired.successor_id == occupant.task.id and not occupant.staying:
            self.changes.append(take_back(occupant.task, replaced_by, self.decider, reason))
        else:
            self.changes.append(stop_task(occupant.task, self.decider, reason, replaced_by=replaced_by))

    def _stop_all(self, occupants: Iterable[Occupant], reason: str) -> None:
        for occupant in occupants:
            self._stop(occupant, reason)

    def _settle(self, slot: Slot) -> Leaver | None:
        """Stop what the slot has no more use for; return the occupant that has to give way, if it is all there is."""
        done = slot.ending.done
        present = self._present(slot)
        if done is not None:
            self._stop_all(present, f"task {done.id} is done")
            return None
        staying = [o for o in present if o.staying]
        leaving = [o for o in present if not o.staying]
        if staying:
            staying = self._keep_one(staying)
            for old in leaving:
                self._finish_move(old, staying[0])
            return None
        self._stop_all(leaving[1:], "another task holds its slot")
        if not leaving:
            return None
        first = leaving[0]
        if self._is_idle(first) and not self.course.beside:
            self._stop(first, "outdated, and not running")
            return None
        return Leaver(slot, first)

    def _keep_one(self, staying: list[Occupant]) -> list[Occupant]:
        """Stop all but one task of a slot that nothing speaks against: a node has returned, or a drain was ended."""
        if len(staying) < 2:
            return staying
        settling_s = find_settling_s(self.view, staying, self.decider.now_ms)
        if may_win(self.workload.record) and settling_s > 0:
            self.deadlines.append(settling_s)
            self.waiting.append(
                f"slot {staying[0].task.desired.slot}: what runs on the node that returned is asked for"
            )
            return staying
        staying = choose(self.view, self.workload.record.spec.reconcile, staying)
        for loser in staying[1:]:
            winner = staying[0]
            self._stop(loser, f"task {winner.task.id} holds its slot", self._if_well(winner))
        return staying

    @staticmethod
    def _if_well(occupant: Occupant) -> Task | None:
        """Return the task that a stop relies on, if it can be relied on."""
        return occupant.task if occupant.available else None

    def _finish_move(self, old: Occupant, new: Occupant) -> None:
        waits_s = self._waits_for_successor_s(old, new)
        if old.lost:
            if not may_return(self.workload.record, old, new):
                self._stop(old, why_lost(old), self._if_well(new))
        elif self.course.beside and old.outdated and not old.draining:
            return  # all old ones end together; the rollout says what is waited for
        elif new.available:
            self._stop(old, f"replaced by {new.task.id}", new.task)
        elif self._is_idle(old):
            self._stop(old, "outdated, and not running")
        elif waits_s is not None and not waits_s:
            self._stop(new, f"was not available in time to take the place of {old.task.id}", self._if_well(old))
        else:
            self.deadlines.extend([] if waits_s is None else [waits_s])
            what = "has been ready for long enough" if new.available_in_s else "runs and is ready"
            self.waiting.append(f"task {old.task.id} stays until {new.task.id} {what}")

    def _waits_for_successor_s(self, old: Occupant, new: Occupant) -> float | None:
        """Return for how long a task that could stay is still to give way, None if it has to in any case."""
        if not old.moving or old.draining:
            return None
        return remaining_s(self.workload.record, new.task, self.decider.now_ms)

    @staticmethod
    def _is_idle(occupant: Occupant) -> bool:
        return occupant.outdated and not occupant.running and occupant.absent_s is None

    def _wait_for_loss(self, occupants: Iterable[Occupant]) -> None:
        lost_after_s = self.workload.record.spec.lost_after_s
        for occupant in occupants:
            if occupant.absent_s is not None and not occupant.lost:
                remaining_s = lost_after_s - occupant.absent_s
                self.deadlines.append(remaining_s)
                task = occupant.task.desired
                self.waiting.append(
                    f"task {task.id} is given up in {remaining_s:.0f} s unless node {task.node_id} is reached before"
                )

    def _wait_for_availability(self, kept: Iterable[Slot]) -> None:
        """Look again when a task has been ready for long enough."""
        self.deadlines.extend(o.available_in_s for slot in kept for o in self._present(slot) if o.available_in_s)

    def _end_drains(self, kept: Iterable[Slot]) -> None:
        """Stop what is still on a node whose drain has to be over by now."""
        for occupant in [o for slot in kept for o in self._present(slot) if o.leaves_in_s is not None]:
            if occupant.leaves_in_s:
                self.deadlines.append(occupant.leaves_in_s)
            else:
                node_id = occupant.task.desired.node_id
                self._stop(occupant, f"node {node_id} has to be empty by now: the deadline of its drain is over")

    def _stop_movers(self, kept: Sequence[Slot], movers: Sequence[Occupant]) -> None:
        """Stop tasks of draining nodes for which there is no room elsewhere, as far as enough stay available."""
        going = self._dispensable(kept, movers, self.workload.record.spec.rollout)
        self._stop_all(going, "its node is being drained; enough others are available")
        if len(going) < len(movers):
            self.waiting.append(
                f"{len(movers) - len(going)} tasks stay on draining nodes until there is room elsewhere"
            )

    def _dispensable(self, kept: Sequence[Slot], movers: Sequence[Occupant], rollout: Rollout) -> list[Occupant]:
        """Return those of the tasks that may be missing now: who does no work, and as many others as can be spared."""
        spare = max(0, self._available(kept) - rollout.available_least(self.workload.record.spec.replicas))
        idle = [occupant for occupant in movers if occupant.absent_s is None and not occupant.available]
        return [*idle, *[occupant for occupant in movers if occupant.available][:spare]]

    def _stop_first(self, kept: Sequence[Slot], outdated: Sequence[Occupant], least: int) -> None:
        """Stop outdated tasks ahead of their replacements, as many as may be missing.

        A replica that is blocked as a second database server is not waited for: it never runs beside the first.
        """
        available = self._available(kept)
        blocked = [slot for slot in kept if any(map(is_blocked_by_replica, self._present(slot)))]
        least -= sum(1 for slot in blocked if not self._is_available(slot))
        unready = [o for o in outdated if o.running and not o.available]
        ready = [o for o in outdated if o.available]
        going = [*unready[: max(0, available + len(unready) - least)], *ready[: max(0, available - least)]]
        self._stop_all(going, "outdated; its slot is filled anew when it has ended")
        if len(outdated) > len(going):
            self.waiting.append(f"{len(outdated) - len(going)} outdated tasks wait for their turn")

    def _available(self, kept: Sequence[Slot]) -> int:
        return sum(1 for slot in kept if self._is_available(slot))

    def _is_available(self, slot: Slot) -> bool:
        return slot.ending.done is not None or any(o.available for o in self._present(slot))
