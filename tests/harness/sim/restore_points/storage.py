"""Add copies to the simulated storage, together with the faults of its calls."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from cloudless.coordinator.standbys.storage_interface import CopyOrder, Disk, PoolSnapshot
from cloudless.core.model import HeldVolume
from cloudless.errors import AgentUnreachable, NoSpace, NotFound, TemporaryError
from tests.harness.sim.options import LARGE_VOLUME
from tests.harness.sim.standbys.data import Capture, Directory, Pool
from tests.harness.sim.standbys.storage import FULL_COPY_MAX_S, SimStandbyStorage

SLOW, FULL, FAILING, LOSING_RESPONSES = STORAGE_FAULTS = ("slow", "full", "failing", "losing responses")
SLOW_MAX_S = 8.0
COPY_SIZES_BYTES = (1 << 20, 1 << 30)
"""A node keeps several copies of a small volume, but only one of a large volume."""


@dataclass(slots=True)
class FaultyPool(Pool):
    """`fault` is one of `STORAGE_FAULTS`, or ""."""

    fault: str = ""
    copy_bytes: int = 0


class CopyingStorage(SimStandbyStorage):
    async def copy(self, disk: Disk, orders: Sequence[CopyOrder], *, dry_run: bool = False) -> Sequence[PoolSnapshot]:
        async def copy(agent: Any) -> list[PoolSnapshot]:
            snapshots = [_describe_copy(agent, order) for order in orders]
            captures = agent.pool.captures
            if dry_run or all((snapshot.volume_id, snapshot.id) in captures for snapshot in snapshots):
                return snapshots
            for order in orders:  # A copy that is interrupted has already used up its base.
                captures.pop((order.snapshot.volume_id, order.base_id), None)
            await asyncio.sleep(self._random.uniform(0, FULL_COPY_MAX_S))
            if agent.pool.fault == FULL:
                raise NoSpace(f"the disk of node {disk.node_id} is full")
            now_s = self._world.loop.now_s
            for snapshot in snapshots:
                content = agent.pool.directories[snapshot.volume_id].read(now_s)
                captures.setdefault((snapshot.volume_id, snapshot.id), Capture(snapshot, content, now_s))
            return snapshots

        copied = [(order.snapshot.volume_id, order.snapshot.id, order.base_id) for order in orders]
        return list(await self._call(disk, copy, "" if dry_run else f"copies {copied}"))

    async def clone(self, disk: Disk, volume_id: str, snapshot_id: str, directory: HeldVolume) -> None:
        async def consume(agent: Any) -> None:
            if agent.volumes.has(directory.id):
                return
            capture = agent.pool.captures.get((volume_id, snapshot_id))
            if capture is None or capture.snapshot.is_omitted:
                raise NotFound(f"copy {snapshot_id} of volume {volume_id} does not exist")
            agent.pool.directories[directory.id] = Directory(dict(capture.content), capture)
            await agent.volumes.import_volume(directory, Path("/nowhere"))
            agent.pool.captures.pop((volume_id, snapshot_id), None)

        if directory.pooled:
            await super().clone(disk, volume_id, snapshot_id, directory)
        else:
            await self._call(disk, consume, f"turns {volume_id}@{snapshot_id} into {directory.id}")

    async def _call(
        self, disk: Disk, operation: Callable[[Any], Awaitable[Any]], note: str = "", caller_id: str = ""
    ) -> Any:
        async def disturb(agent: Any) -> Any:
            if agent.pool.fault == SLOW:
                await asyncio.sleep(self._random.uniform(0, SLOW_MAX_S))
            if agent.pool.fault == FAILING:
                raise TemporaryError(f"the disk of node {disk.node_id} reports an error")
            result = await operation(agent)
            if agent.pool.fault == LOSING_RESPONSES:
                self._trace.note(disk.node_id, f"loses the response after it {note or 'reads'}")
                raise AgentUnreachable(f"the connection to node {disk.node_id} was reset")
            return result

        return await super()._call(disk, disturb, note, caller_id)


def _describe_copy(agent: Any, order: CopyOrder) -> PoolSnapshot:
    is_omitted = agent.volumes.get(order.snapshot.volume_id).name == LARGE_VOLUME and order.may_omit
    return replace(order.snapshot, is_omitted=is_omitted, size_bytes=0 if is_omitted else agent.pool.copy_bytes)
