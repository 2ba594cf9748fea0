"""Maintain two copies of each pushed image and folder, and delete old versions.

`core.artifacts.replication` plans the work. A failed copy is retried between other nodes with exponential backoff for
as long as the copy is needed.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from typing import Protocol

from loguru import logger

from cloudless.coordinator.state.cluster_state_replica import Replica
from cloudless.coordinator.state.group_commit import Committer
from cloudless.coordinator.state.transaction_commit import commit_changes
from cloudless.core.artifacts.replica_placement import plan_new_holder
from cloudless.core.artifacts.replication import Copy, plan_replication
from cloudless.core.backoff import compute_backoff
from cloudless.core.model import ArtifactHolder
from cloudless.core.plan import Change
from cloudless.errors import CloudlessError
from cloudless.ports import Clock

CONCURRENT_COPIES_MAX = 2
POLL_PERIOD_S = 5.0
RETRY_DELAY_MAX_S = 300.0


class Copier(Protocol):
    """Interface for copying an artifact between nodes, implemented in `api.artifacts.artifact_transfers`."""

    async def copy(self, namespace: str, digest: str, source: str, target: str) -> ArtifactHolder: ...


@dataclass(slots=True)
class _CopyJob:
    """The running task and retry state of one artifact copy."""

    task: asyncio.Task[ArtifactHolder | None] | None = None
    failures: int = 0
    next_try_s: float = 0.0


class ArtifactKeeper:
    """Leader controller that replicates artifacts and deletes old versions.

    The work is not urgent, so the controller only runs periodically and whenever a copy finishes.
    """

    def __init__(self, replica: Replica, copier: Copier, clock: Clock) -> None:
        self._replica = replica
        self._copier = copier
        self._clock = clock
        self._copies: dict[tuple[str, str], _CopyJob] = {}

    async def run(self, term: int, committer: Committer) -> None:
        try:
            while True:
                plan = plan_replication(self._replica.machine, self._clock.wall_ms())
                planned = {(copy.stored.key, copy.digest): copy for copy in plan.copies}
                holder_changes = self._collect_finished(planned)
                if changes := holder_changes or plan.changes:
                    for change in changes:
                        logger.info("{}", change.reason)
                    await commit_changes(committer, self._replica, changes)
                if holder_changes:
                    continue
                self._reconcile_copies(planned)
                if running := self._list_running():
                    await asyncio.wait(running, timeout=POLL_PERIOD_S, return_when=asyncio.FIRST_COMPLETED)
                else:
                    await self._clock.sleep(POLL_PERIOD_S)
        finally:
            running = self._list_running()
            self._reconcile_copies({})
            await asyncio.gather(*running, return_exceptions=True)

    def _collect_finished(self, planned: dict[tuple[str, str], Copy]) -> tuple[Change, ...]:
        """Return the etcd writes that record which nodes have finished receiving an image or folder.

        If the store rejects such a write, the agent's own report records the new copy instead.
        """
        changes: dict[str, Change] = {}
        for key, job in self._copies.items():
            if job.task is None or not job.task.done():
                continue
            holder, job.task = job.task.result(), None
            job.failures += holder is None
            delay_s = compute_backoff(job.failures + 1, 1.0, RETRY_DELAY_MAX_S)
            job.next_try_s = self._clock.monotonic_s() + delay_s
            if holder is not None and (copy := planned.get(key)) is not None:
                change = plan_new_holder(self._replica.machine, copy.stored, copy.digest, holder)
                changes |= {copy.stored.key: change} if change is not None else {}
        return tuple(changes.values())

    def _reconcile_copies(self, planned: dict[tuple[str, str], Copy]) -> None:
        """Start the planned transfers of images and folders, and cancel transfers that are no longer needed."""
        for key in sorted(self._copies.keys() - planned.keys()):
            if (task := self._copies.pop(key).task) is not None:
                task.cancel()
        free_slots = CONCURRENT_COPIES_MAX - len(self._list_running())
        for key, copy in planned.items():
            job = self._copies.setdefault(key, _CopyJob())
            if free_slots > 0 and job.task is None and job.next_try_s <= self._clock.monotonic_s():
                job.task = asyncio.create_task(self._copy(copy, job.failures), name="artifact-copy")
                free_slots -= 1

    async def _copy(self, copy: Copy, failures: int) -> ArtifactHolder | None:
        rounds, position = divmod(failures, len(copy.targets))
        source, target = copy.sources[rounds % len(copy.sources)], copy.targets[position]
        try:
            return await self._copier.copy(copy.stored.record.namespace, copy.digest, source, target)
        except CloudlessError as error:
            logger.warning("cannot copy {} from node {} to node {}: {}", copy.stored.title, source, target, error)
            return None

    def _list_running(self) -> list[asyncio.Task[ArtifactHolder | None]]:
        return [job.task for job in self._copies.values() if job.task is not None]
