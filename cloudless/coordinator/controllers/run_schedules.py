"""Request the runs of scheduled workloads when they are due. The workload scheduler then starts the runs.

Unlike the workload scheduler, this controller follows corrections of the wall clock.
"""

from __future__ import annotations

import asyncio

from cloudless.coordinator.controllers.controller import wait_for_event
from cloudless.coordinator.state.cluster_state_replica import Replica
from cloudless.coordinator.state.group_commit import Committer
from cloudless.coordinator.state.transaction_commit import commit_changes
from cloudless.core.keys import Kind
from cloudless.core.model import WorkloadRecord
from cloudless.core.orchestration.runs.due_times import plan_due_runs
from cloudless.core.orchestration.runs.status import read_history, uses_runs
from cloudless.core.state import Applied, Workload
from cloudless.ports import Clock

CLOCK_CHECK_PERIOD_S = 10.0
"""The longest sleep, which limits the delay after a clock change."""
RETRY_PERIOD_S = 1.0
SLEEP_MIN_S = 0.01


class RunScheduleController:
    def __init__(self, replica: Replica, clock: Clock, check_period_s: float = CLOCK_CHECK_PERIOD_S) -> None:
        self._check_period_s = check_period_s
        self._replica = replica
        self._clock = clock
        self._changed = asyncio.Event()

    async def run(self, term: int, committer: Committer) -> None:
        stop_listening = self._replica.listen(self._on_applied)
        try:
            while True:
                self._changed.clear()
                workloads = self._list_scheduled()
                await wait_for_event(self._changed, await self._advance(workloads, committer) if workloads else None)
        finally:
            stop_listening()

    def _list_scheduled(self) -> list[Workload]:
        """Return the workloads that have a schedule, or whose history still refers to a removed schedule."""
        view = self._replica.machine
        candidates = (workload for workload in view.workloads.values() if uses_runs(view, workload.record))
        return [w for w in candidates if w.record.spec.schedule or read_history(view, w.record).schedule]

    async def _advance(self, workloads: list[Workload], committer: Committer) -> float:
        """Handle the due times that have passed, and return the seconds until the next check."""
        view, now_ms = self._replica.machine, self._clock.wall_ms()
        changes = [change for workload in workloads if (change := plan_due_runs(view, workload, now_ms))]
        if await commit_changes(committer, self._replica, changes):
            return min(RETRY_PERIOD_S, self._check_period_s)
        due_times_ms = (read_history(view, workload.record).next_due_ms for workload in workloads)
        delays_s = [(due_ms - self._clock.wall_ms()) / 1000 for due_ms in due_times_ms if due_ms > now_ms]
        return max(SLEEP_MIN_S, min([self._check_period_s, *delays_s]))

    def _on_applied(self, applied: Applied) -> None:
        if Kind.CLUSTER in applied.kinds:  # The automation may have been resumed.
            self._changed.set()
        elif Kind.WORKLOAD in applied.kinds:
            records = (record for transition in applied.transitions for record in (transition.before, transition.after))
            if any(isinstance(record, WorkloadRecord) and record.spec.schedule for record in records):
                self._changed.set()
