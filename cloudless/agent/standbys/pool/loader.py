"""Connect the pool to the rest of the agent."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from cloudless.adapters.btrfs.support import check_pool_support
from cloudless.agent.standbys.pool.conversion import VolumeConverter
from cloudless.agent.standbys.pool.pool_monitor import PoolMonitor
from cloudless.agent.standbys.pool.pool_scrubber import PoolScrubber
from cloudless.agent.standbys.pool.pooled_volumes import PooledVolumes
from cloudless.agent.standbys.pool.volume_pool import VolumePool
from cloudless.agent.state.pool_layout import has_pool
from cloudless.agent.state.volumes import VolumeStore
from cloudless.agent.tasks.image_volumes.data_location_tracker import ImageVolumeState
from cloudless.agent.tasks.runner import TaskRunner
from cloudless.core.model import NodeCondition, TaskDesired
from cloudless.core.model.node_condition import POOL_BROKEN, POOL_FULL
from cloudless.core.tasks.node_features import PROTECT_VOLUMES
from cloudless.ports import Clock

SUPPORT_RETRY_S = 15.0
STARTUP_TIMEOUT_S = 5.0


class PoolLoader:
    """Implements `state.volumes.Pool`. `on_change` is called when the node's features or conditions change."""

    def __init__(
        self,
        data_dir: Path,
        reserve_mb: int,
        volumes: VolumeStore,
        runner: TaskRunner,
        images: ImageVolumeState | None,
        clock: Clock,
        on_change: Callable[[], None],
    ) -> None:
        self._data_dir = data_dir
        self._runner = runner
        self._clock = clock
        self._on_change = on_change
        self.used = asyncio.Event()
        """Set as soon as the node has a pool."""
        self._admitted_task_ids: set[str] = set()
        self._support_fault = ""
        pool = VolumePool(data_dir, reserve_mb, self.used.set)
        converter = VolumeConverter(pool, volumes, runner, self._admitted_task_ids, clock)
        self._pooled = PooledVolumes(pool, volumes, converter, images)
        self._monitor = PoolMonitor(pool, clock, on_change)
        self._scrubber = PoolScrubber(data_dir, clock, on_change)

    def load(self) -> PooledVolumes:
        return self._pooled

    async def open(self) -> None:
        """Mount the pool if the node has one. A broken pool does not prevent the agent from starting."""
        self._support_fault = await asyncio.to_thread(check_pool_support, self._data_dir)
        if await asyncio.to_thread(has_pool, self._data_dir):
            await self._monitor.check(STARTUP_TIMEOUT_S)
            self.used.set()

    async def run(self) -> None:
        await asyncio.gather(self._wait_for_support(), self._maintain())

    def describe_features(self) -> dict[str, str]:
        """Map the pool's node feature to the reason why it is unavailable, or to ""."""
        return {PROTECT_VOLUMES: "the volume pool is unavailable" if self.is_broken else self._support_fault}

    def list_conditions(self) -> list[NodeCondition]:
        return list(filter(None, (self._monitor.condition, self._scrubber.condition)))

    @property
    def is_full(self) -> bool:
        return self._monitor.has_condition(POOL_FULL)

    @property
    def is_broken(self) -> bool:
        return self._monitor.has_condition(POOL_BROKEN)

    async def require(self) -> None:
        await self._pooled.pool.require()

    async def try_create(self, volume_id: str) -> None:
        await self._pooled.converter.try_convert(volume_id)

    async def admit(self, desired: TaskDesired, notify: Callable[[str], None]) -> None:
        await self._pooled.converter.prepare_start(desired, notify)
        self._admitted_task_ids.intersection_update(self._runner.tasks)
        self._admitted_task_ids.add(desired.id)

    async def _maintain(self) -> None:
        await self.used.wait()
        scrubs = self._scrubber.run(lambda: self._monitor.condition is None)
        await asyncio.gather(self._monitor.run(), self._pooled.converter.run(), scrubs)

    async def _wait_for_support(self) -> None:
        """Detect that btrfs-progs has been installed, so that the agent needs no restart."""
        while previous := self._support_fault:
            await self._clock.sleep(SUPPORT_RETRY_S)
            with suppress(OSError):
                self._support_fault = await asyncio.to_thread(check_pool_support, self._data_dir)
            if self._support_fault != previous:
                self._on_change()
