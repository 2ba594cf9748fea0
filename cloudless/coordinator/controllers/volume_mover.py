"""Execute user requests to move volumes between nodes.

`core.volumes.moves` plans the work from the cluster state alone. An interrupted copy is restarted by this leader or by
the next one. The move fails after `ATTEMPTS_MAX` attempts or after an error that is not retryable. The volume then
stays on its node, and the error is stored in its record.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from typing import Protocol

from loguru import logger

from cloudless.coordinator.state.cluster_state_replica import Replica
from cloudless.coordinator.state.group_commit import Committer
from cloudless.coordinator.state.job_runner import Job, JobRunner, describe_failure
from cloudless.core.backoff import compute_backoff
from cloudless.core.keys import Kind
from cloudless.core.plan import Change
from cloudless.core.state import Applied
from cloudless.core.volumes.moves import (
    PROGRESS_STEP,
    Transfer,
    abort_move,
    find_active_moves,
    plan_moves,
    record_progress,
)
from cloudless.core.volumes.volume_lookup import find_move, find_volume
from cloudless.errors import CloudlessError
from cloudless.ports import Clock

CONCURRENT_COPIES_MAX = 2
ATTEMPTS_MAX = 5
RETRY_DELAY_S = 2.0
"""Delay after the first failed copy. The delay doubles after each further failure."""
POLL_PERIOD_S = 2.0


class Copier(Protocol):
    """Interface for copying a volume between nodes, implemented in `api.volumes.volume_transfers`."""

    async def copy(self, transfer: Transfer, on_copied: Callable[[int], None]) -> None: ...


@dataclass(slots=True)
class _CopyJob:
    """The state of one volume copy. Its `task` ends only when the move has failed permanently."""

    transfer: Transfer
    task: Job = field(init=False)
    copied_bytes: int = 0


class VolumeMover:
    """Leader controller that copies volumes to their target nodes and then switches the volumes to the copies."""

    def __init__(self, replica: Replica, copier: Copier, clock: Clock) -> None:
        self._replica = replica
        self._copier = copier
        self._clock = clock
        self._copies: dict[str, _CopyJob] = {}
        self._pending_moves = 0
        self._semaphore = asyncio.Semaphore(CONCURRENT_COPIES_MAX)

    async def run(self, term: int, committer: Committer) -> None:
        self._copies.clear()
        jobs = JobRunner(self._replica, committer, self._clock)
        await jobs.run(partial(self._reconcile, jobs), self._is_relevant)

    def _is_relevant(self, applied: Applied) -> bool:
        return self._pending_moves > 0 or Kind.VOLUME in applied.kinds

    async def _reconcile(self, jobs: JobRunner) -> float:
        plan = plan_moves(self._replica.machine)
        self._pending_moves = plan.active_count
        planned = {transfer.move.id: transfer for transfer in plan.transfers}
        for copy_id in sorted(self._copies.keys() - planned.keys()):
            self._copies.pop(copy_id).task.cancel()
        for copy_id in sorted(planned.keys() - self._copies.keys()):
            job = self._copies[copy_id] = _CopyJob(planned[copy_id])
            job.task = jobs.start(f"moving volume {job.transfer.name}", self._copy(job))
        await jobs.commit(*(plan.changes or self._build_status_changes()))
        return POLL_PERIOD_S

    async def _copy(self, job: _CopyJob) -> None:
        """Copy a volume to its target node, with retries.

        After a successful copy, the target node reports the new directory, and the controller cancels this task. If
        that report does not arrive, the copy is requested again.
        """
        transfer, attempts = job.transfer, 0

        def on_copied(copied_bytes: int) -> None:
            job.copied_bytes = copied_bytes

        while True:
            try:
                async with self._semaphore:
                    await self._copier.copy(transfer, on_copied)
                attempts = 0
            except CloudlessError as error:
                attempts += 1
                if not error.retryable or attempts >= ATTEMPTS_MAX:
                    raise
                logger.warning("cannot copy volume {} to node {}: {}", transfer.name, transfer.move.node_id, error)
            await self._clock.sleep(compute_backoff(attempts, RETRY_DELAY_S))

    def _build_status_changes(self) -> list[Change]:
        """Build the writes that record the progress or failure of each volume transfer."""
        machine, changes = self._replica.machine, []
        requests = find_active_moves(machine)
        for job in self._copies.values():
            transfer = job.transfer
            volume = find_volume(machine, transfer.namespace, transfer.name)
            move = find_move(volume.record) if volume is not None else None
            if volume is None or move is None or move.id != transfer.move.id:
                continue
            if failure := describe_failure(job.task):
                return [abort_move(machine, requests[move.order], failure)]
            copied = min(job.copied_bytes, move.size_bytes)
            if copied - move.copied_bytes > PROGRESS_STEP * move.size_bytes:
                changes.append(record_progress(volume, copied))
        return changes
