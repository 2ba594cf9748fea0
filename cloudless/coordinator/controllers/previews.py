"""Delete the previews that have ended, step by step."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from cloudless.coordinator.controllers.event_messages import EventMessage
from cloudless.coordinator.state.cluster_state_replica import Replica
from cloudless.coordinator.state.group_commit import Committer
from cloudless.coordinator.state.job_runner import JobRunner
from cloudless.core.model import PreviewRecord, Severity
from cloudless.core.previews.removal import find_end_reason, plan_removal_step, start_removal
from cloudless.core.state.cluster_view import list_records
from cloudless.core.state.preview_catalog import find_preview
from cloudless.ports import Clock

PERIOD_S = 5.0


class PreviewController:
    def __init__(self, replica: Replica, clock: Clock, record_event: Callable[[EventMessage], None]) -> None:
        self._replica = replica
        self._clock = clock
        self._record_event = record_event

    async def run(self, term: int, committer: Committer) -> None:
        jobs = JobRunner(self._replica, committer, self._clock)
        await jobs.run(partial(self._reconcile, jobs), lambda _: self._replica.machine.entries_of(PreviewRecord))

    async def _reconcile(self, jobs: JobRunner) -> float | None:
        view, now_ms = self._replica.machine, self._clock.wall_ms()
        namespaces = [preview.namespace for preview in list_records(view, PreviewRecord)]
        # Each record is read just before its step, because the view changes during a commit.
        for preview in filter(None, map(partial(find_preview, view), namespaces)):
            if preview.deleting:
                await jobs.commit(plan_removal_step(view, preview, now_ms))
            elif reason := find_end_reason(view, preview, now_ms):
                change = start_removal(view, preview, reason)
                if await jobs.commit(change):
                    self._record_event(("PreviewDeleted", f"namespace/{preview.project}", change.reason, Severity.INFO))
        return PERIOD_S if namespaces else None
