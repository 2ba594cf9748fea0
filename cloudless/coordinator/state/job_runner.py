"""Run the loop and the background jobs of a controller that works on the data of volumes.

Calls to agents run as jobs, so a slow node never delays the controller. All jobs are canceled when the term ends. Work
that must continue after that runs as a detached operation (`adapters.grpc.operations`), which a job only follows.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import suppress
from typing import Any

from loguru import logger

from cloudless.coordinator.state.cluster_state_replica import Replica
from cloudless.coordinator.state.group_commit import Committer
from cloudless.coordinator.state.transaction_commit import commit_changes
from cloudless.core.plan import Change
from cloudless.core.state import Applied
from cloudless.errors import CloudlessError, Fenced, LeaseLost
from cloudless.ports import Clock

POLL_INTERVAL_MIN_S = 0.1

Job = asyncio.Task[None]


class JobRunner:
    """The jobs of one controller during one term."""

    def __init__(self, replica: Replica, committer: Committer, clock: Clock) -> None:
        self.committer = committer
        self._replica = replica
        self._clock = clock
        self._jobs: list[Job] = []
        self._wake = asyncio.Event()

    async def run(
        self, reconcile: Callable[[], Awaitable[float | None]], is_relevant: Callable[[Applied], object]
    ) -> None:
        """Call `reconcile` after each relevant state change, when a job ends, and after the seconds that it returns."""
        stop_listening = self._replica.listen(lambda applied: self.wake() if is_relevant(applied) else None)
        try:
            while True:
                self._wake.clear()
                due_in_s = await reconcile()
                await self._clock.sleep(POLL_INTERVAL_MIN_S)
                with suppress(TimeoutError):
                    async with asyncio.timeout(None if due_in_s is None else due_in_s - POLL_INTERVAL_MIN_S):
                        await self._wake.wait()
        finally:
            stop_listening()
            for job in self._jobs:
                job.cancel()
            await asyncio.gather(*self._jobs, return_exceptions=True)

    def wake(self) -> None:
        self._wake.set()

    def start(self, name: str, work: Coroutine[Any, Any, None]) -> Job:
        """Start a job. Its failure is logged, affects no other job, and can be read with `describe_failure`."""
        job = asyncio.create_task(work, name=name)
        self._jobs.append(job)
        job.add_done_callback(self._end_job)
        return job

    async def commit(self, *changes: Change | None) -> bool:
        """Log and commit independent changes, and return whether all of them were written."""
        planned = [change for change in changes if change is not None]
        for change in planned:
            logger.log("DEBUG" if change.routine else "INFO", "{}", change.reason)
        return not planned or not await commit_changes(self.committer, self._replica, planned)

    def _end_job(self, job: Job) -> None:
        self._jobs.remove(job)
        self.wake()
        error = None if job.cancelled() else job.exception()
        if isinstance(error, CloudlessError):
            level = "DEBUG" if isinstance(error, (Fenced, LeaseLost)) else "WARNING"
            logger.log(level, "{} failed: {}", job.get_name(), error)
        elif error is not None:
            logger.opt(exception=error).error("{} failed", job.get_name())


def describe_failure(job: Job) -> str:
    """Return why a job has failed, or "" if it is running or has succeeded."""
    if job.cancelled():
        return "the operation was interrupted"
    if not job.done() or (error := job.exception()) is None:
        return ""
    return str(error) if isinstance(error, CloudlessError) else f"internal error: {error!r}"
