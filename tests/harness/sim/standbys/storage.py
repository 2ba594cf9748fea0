"""Implement `StandbyStorage` on simulated pools.

Each operation is a call over the simulated network and runs in the agent's process. An operation can therefore take
effect although its response is lost, or after its caller has lost the leadership.
A transfer runs on its target, and continues while no leader follows it.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path
from random import Random
from typing import Any

from cloudless.coordinator.standbys.storage_interface import CopyOrder, Disk, PoolSnapshot
from cloudless.core.backups.volumes.replay_result import ReplayResult
from cloudless.core.model import HeldVolume
from cloudless.core.model.storage.wal_archive import WalStream
from cloudless.errors import AgentUnreachable, CloudlessError, Conflict, NoSpace, NotFound, TemporaryError, Unavailable
from tests.harness.sim.connections.streams import call_unary
from tests.harness.sim.standbys.data import Capture, Directory, Pool
from tests.harness.sim.standbys.events import SendStarted
from tests.harness.sim.surroundings import Surroundings
from tests.harness.sim.trace import Trace
from tests.harness.sim.volumes import SIZE_BYTES

TIMEOUT_S = 10.0
PROGRESS_PERIOD_S = 1.0
OPERATION_MAX_S = 0.05
INCREMENT_MAX_S = 0.2
FULL_COPY_MAX_S = 1.0


class SimStandbyStorage:
    """The pools of all nodes, as one coordinator process reaches them."""

    def __init__(self, own_id: str, world: Surroundings, trace: Trace, random: Random, coverage: set[str]) -> None:
        self._coverage = coverage
        self._own_id = own_id
        self._world = world
        self._trace = trace
        self._random = random

    async def convert(self, disk: Disk, volume_id: str, *, final: bool) -> None:
        async def convert(agent: Any) -> None:
            if not agent.volumes.get(volume_id).pooled and final:
                with agent.runner.volume_locks.lock_for_copy(volume_id):
                    agent.volumes.move_into_pool(volume_id)

        await self._call(disk, convert, f"converts {volume_id}, final={final}")

    async def capture(self, disk: Disk, snapshots: Sequence[PoolSnapshot], *, final: bool = False) -> None:
        async def capture(agent: Any) -> None:
            now_s = self._world.loop.now_s
            with ExitStack() as locks:
                for snapshot in snapshots:
                    if not agent.volumes.get(snapshot.volume_id).pooled:
                        raise Conflict(f"volume {snapshot.volume_id} is not in the pool")
                    if final:
                        locks.enter_context(agent.runner.volume_locks.lock_for_copy(snapshot.volume_id))
                for snapshot in snapshots:
                    content = agent.pool.directories[snapshot.volume_id].read(now_s)
                    agent.pool.captures.setdefault((snapshot.volume_id, snapshot.id), Capture(snapshot, content, now_s))
                    agent.captured_s.setdefault((snapshot.volume_id, snapshot.id), agent.host.clock.monotonic_s())

        await self._call(disk, capture, f"captures {[(item.volume_id, item.id) for item in snapshots]}, final={final}")

    async def copy(self, disk: Disk, orders: Sequence[CopyOrder], *, dry_run: bool = False) -> Sequence[PoolSnapshot]:
        raise AssertionError("only the release of a Compose project may copy a volume")

    async def transfer(
        self,
        source: Disk,
        target: Disk,
        snapshot: PoolSnapshot,
        on_copied: Callable[[int], None],
        base_volume_id: str = "",
    ) -> None:
        async def attach(agent: Any) -> asyncio.Task[Any]:
            if (running := agent.transfers.get(snapshot.volume_id)) and not running[1].done():
                if running[0] == snapshot.id:
                    self._coverage.add("adopted transfer")
                    return running[1]
                running[1].cancel()
            started = asyncio.create_task(self._download(agent, source, snapshot, base_volume_id))
            agent.transfers[snapshot.volume_id] = (snapshot.id, started)
            return started

        async def follow(agent: Any) -> bool:
            if agent.transfers.get(snapshot.volume_id) == (snapshot.id, download):
                await asyncio.wait([download], timeout=PROGRESS_PERIOD_S)
            if agent.transfers.get(snapshot.volume_id) != (snapshot.id, download):
                raise Unavailable("the transfer was interrupted")
            if download.done() and (error := download.result()):
                raise error
            return bool(download.done())

        download = await self._call(target, attach)
        while not await self._call(target, follow):
            on_copied(0)
        on_copied(SIZE_BYTES)

    async def _download(
        self, target: Any, source: Disk, snapshot: PoolSnapshot, base_volume_id: str
    ) -> CloudlessError | None:
        """Return the error instead of raising it, because no leader may be left to collect it."""
        key = (snapshot.volume_id, snapshot.id)

        async def send(agent: Any) -> Capture:
            parent = _find_parent(agent.pool, existing, (snapshot.volume_id, base_volume_id))
            self._world.tell(SendStarted(snapshot, target.id, existing, parent))
            await asyncio.sleep(agent.pool.send_delay_s)
            capture = _get_capture(agent.pool, *key)
            await asyncio.sleep(self._random.uniform(0, INCREMENT_MAX_S if parent else FULL_COPY_MAX_S))
            return capture

        if key in (existing := dict(target.pool.captures)):
            return None
        try:
            sent = await self._call(source, send, caller_id=target.id)
        except CloudlessError as error:
            return error
        if target.pool.is_full:
            return NoSpace(f"the pool of node {target.id} is full")
        target.pool.captures.setdefault(key, sent)
        self._trace.note(target.id, f"receives {snapshot.volume_id}@{snapshot.id}")
        return None

    async def clone(self, disk: Disk, volume_id: str, snapshot_id: str, directory: HeldVolume) -> None:
        async def clone(agent: Any) -> None:
            if agent.volumes.has(directory.id):
                if agent.pool.directories[directory.id].origin.snapshot.id != snapshot_id:
                    raise Conflict(f"directory {directory.id} was created from another snapshot")
            else:
                capture = _get_capture(agent.pool, volume_id, snapshot_id)
                agent.pool.directories[directory.id] = Directory(dict(capture.content), capture)
                agent.volumes.move_into_pool(directory.id)
                await agent.volumes.import_volume(directory, Path("/nowhere"))

        await self._call(disk, clone, f"clones {volume_id}@{snapshot_id} to {directory.id}")

    async def clone_and_replay(
        self, disk: Disk, volume_id: str, snapshot_id: str, directory: HeldVolume, stream: WalStream
    ) -> ReplayResult:
        await self.clone(disk, volume_id, snapshot_id, directory)
        return ReplayResult(error="a simulated volume has no log")

    async def list_snapshots(self, disk: Disk, compared_ids: Sequence[str] = ()) -> Sequence[PoolSnapshot]:
        def is_current(agent: Any, capture: Capture) -> bool:
            volume_id = capture.snapshot.volume_id
            if volume_id not in compared_ids or not agent.volumes.has(volume_id):
                return False
            return agent.pool.directories[volume_id].read(self._world.loop.now_s) == capture.content

        async def list_snapshots(agent: Any) -> list[PoolSnapshot]:
            return [
                replace(capture.snapshot, age_ms=_find_age_ms(agent, key), is_current=is_current(agent, capture))
                for key, capture in agent.pool.captures.items()
            ]

        return list(await self._call(disk, list_snapshots))

    async def is_downloading(self, disk: Disk) -> bool:
        return False

    async def delete_snapshots(self, disk: Disk, snapshot_ids: Mapping[str, Sequence[str]]) -> None:
        keys = sorted((volume_id, id) for volume_id, ids in snapshot_ids.items() for id in ids)

        async def delete(agent: Any) -> None:
            for key in keys:
                agent.pool.captures.pop(key, None)

        await self._call(disk, delete, f"deletes {keys}")

    async def _call(
        self, disk: Disk, operation: Callable[[Any], Awaitable[Any]], note: str = "", caller_id: str = ""
    ) -> Any:
        world = self._world

        async def handle(agent: Any) -> Any:
            await asyncio.sleep(self._random.uniform(0, max(OPERATION_MAX_S, agent.host.disk.slow_max_s)))
            if agent.runner is None or not agent.runner.tasks_loaded:
                raise TemporaryError(f"node {disk.node_id} has not loaded its volumes yet")
            while agent.host.disk.is_hung:
                await asyncio.sleep(PROGRESS_PERIOD_S)
            if agent.host.disk.failed_since_s is not None:
                raise TemporaryError(f"the disk of node {disk.node_id} has failed")
            agent.volumes.require_own_disk(disk.agent_id)
            result = await operation(agent)
            if note:
                self._trace.note(disk.node_id, f"{note} for {self._own_id}")
            return result

        def find_handler() -> Any:
            agent = world.find_agent(disk.node_id)
            return (agent.process, lambda *_: handle(agent)) if agent is not None and agent.process.alive else None

        try:
            return await call_unary(
                world.loop, world.network, caller_id or self._own_id, disk.node_id, find_handler, None, TIMEOUT_S
            )
        except TimeoutError as error:
            raise AgentUnreachable(f"node {disk.node_id} does not respond") from error


def _find_parent(pool: Pool, existing: Mapping[tuple[str, str], Capture], volume_ids: Sequence[str]) -> Capture | None:
    """Return the newest common snapshot. Like Btrfs, reject a different snapshot that has the same name."""
    common = [key for key in existing if key[0] in volume_ids and key in pool.captures]
    newest = max(common, key=lambda key: key[1], default=None)
    return existing[newest] if newest and existing[newest] is pool.captures[newest] else None


def _get_capture(pool: Pool, volume_id: str, snapshot_id: str) -> Capture:
    if (volume_id, snapshot_id) not in pool.captures:
        raise NotFound(f"snapshot {snapshot_id} of volume {volume_id} does not exist")
    return pool.captures[volume_id, snapshot_id]


def _find_age_ms(agent: Any, key: tuple[str, str]) -> int | None:
    at_s = agent.captured_s.get(key)
    return None if at_s is None else math.ceil((agent.host.clock.monotonic_s() - at_s) * 1000)
