"""Compare the stored runs and the processes on the nodes with an independent calendar."""

from __future__ import annotations

from collections import defaultdict
from typing import Any

from cloudless.core.model import OverlapPolicy, Run, RunHistory, RunState
from tests.harness.sim.checkers.checker import Checker
from tests.harness.sim.events import Began, Finished, Stored

REACTION_MS = 500


class DueTimesKept(Checker):
    """Every due time becomes exactly one run or one justified skip, and no other time does."""

    def __init__(self, world: Any) -> None:
        super().__init__(world)
        self._entries: defaultdict[str, dict[int, int]] = defaultdict(dict)
        """For each workload, the number of the history entry that covers each due time."""

    def on_Stored(self, stored: Stored) -> None:
        for transition in stored.transitions:
            if isinstance(transition.after, RunHistory):
                self._check_write(transition.after, transition.before.runs if transition.before else (), stored)

    def _check_write(self, history: RunHistory, before: tuple[Run, ...], stored: Stored) -> None:
        name, entries = history.workload, self._entries[history.workload]
        known = {(run.number, run.due_ms) for run in before}
        added = [run for run in history.runs if run.due_ms and (run.number, run.due_ms) not in known]
        for run in added:
            covered = self._list_due_times(name, run.skipped_from_ms or run.due_ms, run.due_ms)
            if run.due_ms not in covered:
                raise self.refuse(f"{name} has an entry for a time that is not due: {run}")
            if any(entries.setdefault(due_ms, run.number) != run.number for due_ms in covered):
                raise self.refuse(f"{name} has a second entry for a due time: {run}")
        if not added:
            return
        newest = added[-1]
        assert stored.by is not None
        if newest.due_ms > self.world.clocks[stored.by.name].latest_wall_ms:
            raise self.refuse(f"{name} handles a due time early: {newest}")
        if self._list_due_times(name, newest.due_ms + 1, newest.created_at_ms):
            raise self.refuse(f"{name} makes up a run that is not the latest missed run: {newest}")
        if newest.state is RunState.SKIPPED and not any(map(_may_be_active, before)):
            raise self.refuse(f"{name} skips its latest due time, although no run is active: {newest}")
        self._require_entries(name, newest.due_ms)

    def finish(self) -> None:
        (leader,) = (life for life in self.world.serving() if life.leadership.leading_term)
        for _, name in self.world.truth.workloads:
            self._require_entries(name, leader.clock.wall_ms() - REACTION_MS)

    def _require_entries(self, name: str, until_ms: int) -> None:
        created_ms = self.world.truth.workloads["default", name].record.created_at_ms
        if missing := set(self._list_due_times(name, created_ms, until_ms)) - self._entries[name].keys():
            raise self.refuse(f"{name} silently skipped the due times {sorted(missing)}")

    def _list_due_times(self, name: str, first_ms: int, last_ms: int) -> list[int]:
        cron = self.world.truth.workloads["default", name].record.spec.schedule.cron
        return list(self.world.users.change.list_due_times(cron, first_ms, last_ms))


def _may_be_active(run: Run) -> bool:
    return run.active or bool(run.task_id and not run.finished_at_ms)


class RunsExecutedOnce(Checker):
    """Each due time or request starts at most one process, and a run has a result only if its process has started.

    Processes of one workload overlap only if its policy allows that.
    """

    def __init__(self, world: Any) -> None:
        super().__init__(world)
        self._runs: dict[str, tuple[str, Run]] = {}
        self._executed: set[object] = set()
        self._running: dict[str, str] = {}

    def on_Stored(self, stored: Stored) -> None:
        histories = (change.after for change in stored.transitions if isinstance(change.after, RunHistory))
        for name, run in ((history.workload, run) for history in histories for run in history.runs):
            self._runs[run.task_id] = name, run
            if (
                run.state in (RunState.SUCCEEDED, RunState.FAILED)
                and (name, run.due_ms, run.args) not in self._executed
            ):
                raise self.refuse(f"{name} has a result without a process: {run}")

    def on_Began(self, began: Began) -> None:
        if began.task_id not in self._runs:
            raise self.refuse(f"task {began.task_id} belongs to no run")
        name, run = self._runs[began.task_id]
        if (name, run.due_ms, run.args) in self._executed:
            raise self.refuse(f"{name} executes a run twice: {run}")
        policy = self.world.truth.workloads["default", name].record.spec.schedule.overlap
        if name in self._running.values() and policy is not OverlapPolicy.ALLOW:
            raise self.refuse(f"{name} starts run {run.number} while an earlier run is still running")
        self._executed.add((name, run.due_ms, run.args))
        self._running[began.task_id] = name

    def on_Finished(self, finished: Finished) -> None:
        self._running.pop(finished.task_id, None)
