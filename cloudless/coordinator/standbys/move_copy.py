"""Copy the snapshots of a group to the target of its move."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

from cloudless.coordinator.standbys.context import StandbyContext
from cloudless.coordinator.standbys.cycle import Cycle
from cloudless.coordinator.standbys.retries import retry
from cloudless.coordinator.standbys.storage_interface import Disk, PoolSnapshot
from cloudless.core.model import HeldVolume
from cloudless.core.model.node_condition import find_shutdown
from cloudless.core.orchestration.volumes.move_requests import has_full_pool
from cloudless.core.standbys.evacuation_causes import is_out_of_service
from cloudless.core.standbys.groups import VolumeGroup, find_newest_standby
from cloudless.core.standbys.incremental_moves import must_keep_running
from cloudless.core.standbys.snapshot_cleanup import index_by_volume
from cloudless.core.standbys.snapshot_ids import build_snapshot_id
from cloudless.core.volumes.downloads import reports_downloads
from cloudless.core.volumes.moves import get_move
from cloudless.errors import Unavailable

ROUNDS_MAX = 6
SHORT_ROUND_S = 1.5
"""After a round this short, the remaining changes are few enough to copy while the tasks are stopped."""
WAITING_ROUND_PERIOD_S = 5.0
DOWNLOAD_WAIT_MAX_S = 600.0
REPORT_TIMEOUT_S = 30.0


def build_move_snapshot_id(context: StandbyContext) -> str:
    return build_snapshot_id(context.term, context.clock.monotonic_s(), "move")


class MoveCopy:
    """`copied_bytes` is the progress of the latest transfer of each directory."""

    def __init__(self, context: StandbyContext, group: VolumeGroup) -> None:
        self._context = context
        self._group = group
        self._move = get_move(group.records[0])
        self._source = Disk(group.node_id, group.agent_id)
        self._target = Disk(self._move.node_id, self._move.agent_id)
        self._previous: Sequence[PoolSnapshot] = ()
        self.copied_bytes: dict[str, int] = {}

    async def catch_up(self) -> None:
        """Copy snapshots while the tasks run, until the target is almost current and the tasks may stop."""
        clock = self._context.clock
        for _ in range(ROUNDS_MAX):
            started_s = clock.monotonic_s()
            await retry(clock, self._copy_round)
            if clock.monotonic_s() - started_s <= SHORT_ROUND_S:
                break
        deadline_s = clock.monotonic_s() + DOWNLOAD_WAIT_MAX_S
        while must_keep_running(self._context.view, self._group) or await self._should_await_downloads(deadline_s):
            await clock.sleep(WAITING_ROUND_PERIOD_S)
            await retry(clock, self._copy_round)

    async def finish(self) -> None:
        """Create the new directories. The target's report completes the move, which cancels this call."""
        await retry(self._context.clock, self._copy_final)
        await self._context.clock.sleep(REPORT_TIMEOUT_S)
        raise Unavailable(f"node {self._target.node_id} has not reported the new directory")

    async def _should_await_downloads(self, deadline_s: float) -> bool:
        """Ask a target that cannot report its downloads in the cluster state, because it or the cluster is older."""
        context = self._context
        if reports_downloads(context.view, self._target.node_id):
            return False
        source = context.view.nodes.get(self._source.node_id)
        is_urgent = source is None or find_shutdown(source.conditions) or is_out_of_service(context.view, self._group)
        if is_urgent or context.clock.monotonic_s() >= deadline_s:
            return False
        return await retry(context.clock, partial(context.storage.is_downloading, self._target))

    async def _copy_round(self) -> None:
        context = self._context
        if has_full_pool(context.view, self._source.node_id):
            return  # A full pool allows only the final snapshot.
        standby = find_newest_standby(context.view, self._group)
        if standby is not None and Disk(standby.node_id, standby.agent_id) == self._target:
            await Cycle(context, self._group, self._target).run()  # This keeps the standby eligible for a failover.
            return
        obsolete, self._previous = self._previous, await self._copy(build_move_snapshot_id(context), final=False)
        for disk in (self._source, self._target) if obsolete else ():
            await context.storage.delete_snapshots(disk, index_by_volume(obsolete))

    async def _copy_final(self) -> None:
        await self._copy(self._move.final_snapshot_id, final=True)
        for record in self._group.records:
            move = get_move(record)
            directory = HeldVolume(
                id=move.id,
                namespace=record.namespace,
                name=record.name,
                created_at_ms=move.ordered_at_ms,
                database=record.database,
                pooled=True,
            )
            await self._context.storage.clone(self._target, record.id, move.final_snapshot_id, directory)

    async def _copy(self, snapshot_id: str, *, final: bool) -> Sequence[PoolSnapshot]:
        storage, now_ms = self._context.storage, self._context.clock.wall_ms()
        snapshots = [PoolSnapshot(volume_id=id, id=snapshot_id, captured_at_ms=now_ms) for id in self._group.ids]
        await storage.capture(self._source, snapshots, final=final)
        for snapshot in snapshots:
            on_copied = partial(self.copied_bytes.__setitem__, snapshot.volume_id)
            await storage.transfer(self._source, self._target, snapshot, on_copied)
        return snapshots
