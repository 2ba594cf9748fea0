"""The dependencies and background jobs of the controller for protected volumes, for one term."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from dataclasses import dataclass, field
from typing import Any

from loguru import logger

from cloudless.coordinator.standbys.storage_interface import StandbyStorage
from cloudless.coordinator.state.cluster_state_replica import Replica
from cloudless.coordinator.state.group_commit import Committer
from cloudless.coordinator.state.transaction_commit import commit_changes
from cloudless.core.plan import Change
from cloudless.core.standbys.snapshot_ids import build_snapshot_id
from cloudless.core.state.cluster_view import View
from cloudless.errors import CloudlessError
from cloudless.ports import Clock

Job = asyncio.Task[None]


@dataclass(slots=True)
class StandbyContext:
    """`wake` makes the reconciler run. `target_node_ids` are the nodes to which this leader has sent snapshots."""

    replica: Replica
    committer: Committer
    storage: StandbyStorage
    clock: Clock
    term: int
    wake: asyncio.Event = field(default_factory=asyncio.Event)
    target_node_ids: set[str] = field(default_factory=set)
    _jobs: list[Job] = field(default_factory=list)

    @property
    def view(self) -> View:
        return self.replica.machine

    def build_snapshot_id(self) -> str:
        return build_snapshot_id(self.term, self.clock.monotonic_s())

    async def commit(self, *changes: Change | None) -> bool:
        """Commit independent changes, and return whether all of them were written."""
        planned = [change for change in changes if change is not None]
        for change in planned:
            logger.log("DEBUG" if change.routine else "INFO", "{}", change.reason)
        return not planned or not await commit_changes(self.committer, self.replica, planned)

    def start_job(self, name: str, work: Coroutine[Any, Any, None]) -> Job:
        """Start a job. Its failure affects no other job, and can be read with `describe_failure`."""
        job = asyncio.create_task(work, name=name)
        self._jobs.append(job)
        job.add_done_callback(self._end_job)
        return job

    async def cancel_jobs(self) -> None:
        for job in self._jobs:
            job.cancel()
        await asyncio.gather(*self._jobs, return_exceptions=True)

    def _end_job(self, job: Job) -> None:
        self._jobs.remove(job)
        self.wake.set()
        error = None if job.cancelled() else job.exception()
        if isinstance(error, CloudlessError):
            logger.warning("{} failed: {}", job.get_name(), error)
        elif error is not None:
            logger.opt(exception=error).error("{} failed", job.get_name())


def describe_failure(job: Job) -> str:
    """Return why a job has failed, or "" if it is running or has succeeded."""
    if job.cancelled():
        return "the operation was interrupted"
    if not job.done() or (error := job.exception()) is None:
        return ""
    return str(error) if isinstance(error, CloudlessError) else f"internal error: {error!r}"
