"""Run one replication cycle: capture a group, transfer the snapshots, record them, and delete older snapshots."""

from __future__ import annotations

import asyncio
import math
from functools import partial

from loguru import logger

from cloudless.coordinator.standbys.context import StandbyContext
from cloudless.coordinator.standbys.storage_interface import Disk, PoolSnapshot
from cloudless.coordinator.standbys.unfinished_cycles import CycleStart
from cloudless.core.reason_codes import ReasonCode
from cloudless.core.standbys.base_snapshots import find_base_volume_id
from cloudless.core.standbys.fallbacks import plan_fallback_removal
from cloudless.core.standbys.groups import VolumeGroup
from cloudless.core.standbys.skipped_cycles import find_reusable_snapshot_id
from cloudless.core.standbys.snapshot_cleanup import index_by_volume, select_abandoned, select_obsolete
from cloudless.core.standbys.standby_records import plan_assignment, plan_received_snapshot, plan_standby_update
from cloudless.core.standbys.unrecorded_standbys import build_standby_label
from cloudless.errors import CloudlessError, Fenced, InsufficientDiskSpace, LeaseLost, Unavailable

COMMIT_ATTEMPTS_MAX = 5
PRUNE_TIMEOUT_S = 5.0
"""The time for which pruning on one node may delay the next cycle. That cycle prunes the remaining snapshots."""


class Cycle:
    """`transfer_failed` is set if the target may have caused a failure. An `adopted` cycle skips the capture."""

    def __init__(
        self, context: StandbyContext, group: VolumeGroup, target: Disk, adopted: CycleStart | None = None
    ) -> None:
        self._context = context
        self._group = group
        self._source = Disk(group.node_id, group.agent_id)
        start = adopted or CycleStart(context.build_snapshot_id(), context.clock.monotonic_s(), context.clock.wall_ms())
        self._id, self._started_s, self._started_ms = start.snapshot_id, start.at_s, start.at_ms
        self._is_adopted = adopted is not None
        self._is_rejected = False
        self.copied_bytes: dict[str, int] = {}
        self.target = target
        self.transfer_failed = False

    async def run(self) -> None:
        context = self._context
        context.target_node_ids.add(self.target.node_id)
        if not self._is_adopted:
            if await self._try_skip():
                return
            self._started_s, self._started_ms = context.clock.monotonic_s(), context.clock.wall_ms()
        await self._assign()
        try:
            await self._copy()
            await self._record()
        except (Fenced, LeaseLost):
            raise  # The next leader adopts the snapshot.
        except CloudlessError:
            # A later leader can adopt any snapshot that the source still has, so the target must keep that snapshot.
            if await self._prune(self._source, has_failed=True):
                await self._prune(self.target, has_failed=True)
            raise
        for disk in (self._source, self.target):
            await self._prune(disk, has_failed=False)

    async def _try_skip(self) -> bool:
        context, group = self._context, self._group
        snapshot_id = self._find_reusable_id()
        if not snapshot_id or not await context.idle_check.is_current(
            self._source, self.target, group.ids, snapshot_id
        ):
            return False
        if self._find_reusable_id() != snapshot_id:
            return False
        renewal = plan_standby_update(
            context.view, group, captured_at_ms=self._started_ms, age_ms=self._measure_age_ms()
        )
        return await context.jobs.commit(renewal)

    def _find_reusable_id(self) -> str:
        return find_reusable_snapshot_id(self._context.view, self._group, self.target.node_id, self.target.agent_id)

    def _measure_age_ms(self) -> int:
        return math.ceil((self._context.clock.monotonic_s() - self._started_s) * 1000)

    async def _assign(self) -> None:
        """Record the target of a first copy. Coordinators can measure the lag only from updates of that record."""
        context = self._context
        for _ in range(COMMIT_ATTEMPTS_MAX):
            change = plan_assignment(context.view, self._group, self.target.node_id, self.target.agent_id)
            if change is None or await context.jobs.commit(change):
                return
        raise Unavailable(f"the standby of {self._group.describe()} could not be recorded in etcd")

    async def _copy(self) -> None:
        storage = self._context.storage
        snapshots = [
            PoolSnapshot(
                volume_id=record.id,
                id=self._id,
                captured_at_ms=self._started_ms,
                label=build_standby_label(record, self.target.node_id),
            )
            for record in self._group.records
        ]
        if not self._is_adopted:
            await storage.capture(self._source, snapshots)
        try:
            for record, snapshot in zip(self._group.records, snapshots, strict=True):
                base_volume_id = find_base_volume_id(self._context.view, record)
                on_copied = partial(self._count_copied, record.id)
                await storage.transfer(self._source, self.target, snapshot, on_copied, base_volume_id)
        except CloudlessError as error:
            self.transfer_failed = True
            if isinstance(error, InsufficientDiskSpace) and error.reason_code != ReasonCode.SOURCE_POOL_FULL:
                await self._context.jobs.commit(
                    plan_fallback_removal(self._context.view, self._group, self.target.node_id)
                )
            raise

    def _count_copied(self, volume_id: str, copied_bytes: int) -> None:
        self.copied_bytes[volume_id] = max(copied_bytes, self.copied_bytes.get(volume_id, 0))

    async def _record(self) -> None:
        context, node_id, agent_id = self._context, self.target.node_id, self.target.agent_id
        for _ in range(COMMIT_ATTEMPTS_MAX):
            age_ms = self._measure_age_ms()
            change = plan_received_snapshot(
                context.view, self._group, node_id, agent_id, self._id, captured_at_ms=self._started_ms, age_ms=age_ms
            )
            if await context.jobs.commit(change):
                return
        self._is_rejected = True
        raise Unavailable(f"the new snapshot of {self._group.describe()} could not be recorded in etcd")

    async def _prune(self, disk: Disk, *, has_failed: bool) -> bool:
        """Return whether the unneeded snapshots were deleted."""
        try:
            async with asyncio.timeout(PRUNE_TIMEOUT_S):
                await self._prune_disk(disk, has_failed=has_failed)
        except (CloudlessError, TimeoutError) as error:
            logger.debug("cannot delete old snapshots on node {node}: {!r}", error, node=disk.node_id)
            return False
        return True

    async def _prune_disk(self, disk: Disk, *, has_failed: bool) -> None:
        context, group = self._context, self._group
        listed = await context.storage.list_snapshots(disk)
        snapshots = [snapshot for snapshot in listed if snapshot.volume_id in group.ids]
        if has_failed:
            await context.require_latest_term()
            unneeded = select_abandoned(
                context.view, group, disk.node_id, snapshots, self._id, rejected=self._is_rejected
            )
        else:
            unneeded = select_obsolete(context.view, disk.node_id, snapshots, self._id)
        if unneeded:
            await context.storage.delete_snapshots(disk, index_by_volume(unneeded))
