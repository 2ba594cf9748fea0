"""Execute user requests to move volumes between nodes.

`core.volumes.moves` plans the work from the cluster state alone. An interrupted copy is restarted by this leader or by
the next one. The move fails after `ATTEMPTS_MAX` attempts or after an error that is not retryable. The volume then
stays on its node, and the error is stored in its record.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from typing import Protocol

from loguru import logger

from cloudless.coordinator.controllers.controller import wait_for_event
from cloudless.coordinator.state.cluster_state_replica import Replica
from cloudless.coordinator.state.group_commit import Committer
from cloudless.coordinator.state.transaction_commit import commit_changes
from cloudless.core.keys import Kind
from cloudless.core.plan import Change
from cloudless.core.state import Applied
from cloudless.core.volumes.moves import (
    PROGRESS_STEP,
    MovePlan,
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
POLL_INTERVAL_MIN_S = 0.1


class Copier(Protocol):
    """Interface for copying a volume between nodes, implemented in `api.storage.transfers`."""

    async def copy(self, transfer: Transfer, on_copied: Callable[[int], None]) -> None: ...


@dataclass(slots=True)
class _CopyJob:
    """The state of one running volume copy.

    `error` is set when the move has failed permanently.
    """

    transfer: Transfer
    task: asyncio.Task[None] | None = None
    copied_bytes: int = 0
    error: str = ""


class VolumeMover:
    """Leader controller that copies volumes to their target nodes and then switches the volumes to the copies."""

    def __init__(self, replica: Replica, copier: Copier, clock: Clock) -> None:
        self._replica = replica
        self._copier = copier
        self._clock = clock
        self._copies: dict[str, _CopyJob] = {}
        self._pending_moves = 0

    async def run(self, term: int, committer: Committer) -> None:
        wake, semaphore = asyncio.Event(), asyncio.Semaphore(CONCURRENT_COPIES_MAX)

        def on_applied(applied: Applied) -> None:
            if self._pending_moves or any(transition.kind is Kind.VOLUME for transition in applied.transitions):
                wake.set()

        stop_listening = self._replica.listen(on_applied)
        try:
            while True:
                plan = plan_moves(self._replica.machine)
                self._pending_moves = plan.active_count
                self._reconcile_copies(plan, semaphore, wake)
                changes = plan.changes or tuple(self._build_status_changes())
                if changes:
                    for change in changes:
                        logger.log("DEBUG" if change.routine else "INFO", "{}", change.reason)
                    await commit_changes(committer, self._replica, changes)
                await self._clock.sleep(POLL_INTERVAL_MIN_S)
                await wait_for_event(wake, POLL_PERIOD_S)
                wake.clear()
        finally:
            stop_listening()
            await self._cancel_copies(list(self._copies))

    def _reconcile_copies(self, plan: MovePlan, semaphore: asyncio.Semaphore, wake: asyncio.Event) -> None:
        """Start the planned volume transfers, and cancel transfers that are no longer needed."""
        planned = {transfer.move.id: transfer for transfer in plan.transfers}
        for copy_id in sorted(self._copies.keys() - planned.keys()):
            job = self._copies.pop(copy_id)
            if job.task is not None:
                job.task.cancel()
        for copy_id in sorted(planned.keys() - self._copies.keys()):
            job = self._copies[copy_id] = _CopyJob(planned[copy_id])
            job.task = asyncio.create_task(self._copy(job, semaphore, wake), name=f"volume-copy-{copy_id}")

    async def _copy(self, job: _CopyJob, semaphore: asyncio.Semaphore, wake: asyncio.Event) -> None:
        """Copy a volume to its target node, retrying with backoff on failure. Copying stops when this coroutine is
        canceled or a permanent error occurs.

        After a successful copy, the target node reports the new directory, and the controller cancels this task. If
        that report does not arrive, the copy is requested again.
        """
        transfer, attempts = job.transfer, 0

        def on_copied(copied_bytes: int) -> None:
            job.copied_bytes = copied_bytes

        while not job.error:
            try:
                async with semaphore:
                    await self._copier.copy(transfer, on_copied)
                attempts = 0
            except CloudlessError as error:
                attempts += 1
                logger.warning("cannot copy volume {} to node {}: {}", transfer.name, transfer.move.node_id, error)
                if not error.retryable or attempts >= ATTEMPTS_MAX:
                    job.error = str(error)
            wake.set()
            await self._clock.sleep(RETRY_DELAY_S * 2 ** max(0, attempts - 1))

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
            job.error = job.error or _describe_crash(job.task)
            if job.error:
                return [abort_move(machine, requests[move.order], job.error)]
            copied = min(job.copied_bytes, move.size_bytes)
            if copied - move.copied_bytes > PROGRESS_STEP * move.size_bytes:
                changes.append(record_progress(volume, copied))
        return changes

    async def _cancel_copies(self, copy_ids: list[str]) -> None:
        tasks = [task for copy_id in copy_ids if (task := self._copies.pop(copy_id).task) is not None]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


def _describe_crash(task: asyncio.Task[None] | None) -> str:
    """Return an error message if the background task of a volume transfer has crashed, or an empty string otherwise.

    A copy task normally runs until it is canceled. Without this check, a bug could leave a move pending forever.
    """
    if task is None or not task.done() or task.cancelled() or (error := task.exception()) is None:
        return ""
    logger.opt(exception=error).error("copying a volume failed")
    return f"internal error: {error!r}"
