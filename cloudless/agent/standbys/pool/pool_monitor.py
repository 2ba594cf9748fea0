"""Keep the pool mounted and large enough, and report a node condition if that fails."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import replace

from loguru import logger

from cloudless.agent.standbys.pool.volume_pool import VolumePool
from cloudless.agent.state.write_probe import WriteProbe
from cloudless.core.model.node_condition import POOL_BROKEN, POOL_FULL, NodeCondition
from cloudless.errors import CloudlessError
from cloudless.ports import Clock

CHECK_PERIOD_S = 0.25
"""A task can write into the page cache at more than a gigabyte per second."""
AMPLE_CHECK_PERIOD_S = 1.0
AMPLE_FREE_BYTES = 2 << 30
"""With this much free space in the pool, no task can fill it within the longer period."""
RETRY_PERIOD_S = 10.0
CHECK_TIMEOUT_S = 60.0
_FULL = NodeCondition(
    kind=POOL_FULL,
    message="the volume pool is almost full and cannot grow, so replication is paused",
    fix="Free up space on the disk that contains the agent's data directory, or enlarge the disk",
)
_REPAIR = "Check the disk and the kernel log (`dmesg`) on the node; the agent never reformats the pool"


class PoolMonitor:
    """`on_change` is called when `condition` changes."""

    def __init__(self, pool: VolumePool, clock: Clock, on_change: Callable[[], None]) -> None:
        self._pool = pool
        self._clock = clock
        self._on_change = on_change
        self._inspection: asyncio.Task[NodeCondition | None] | None = None
        self._probe = WriteProbe(pool.write_test_block, clock, self._update_condition)
        self._inspected: NodeCondition | None = None
        self._has_ample_space = False
        self.condition: NodeCondition | None = None

    def has_condition(self, kind: str) -> bool:
        return self.condition is not None and self.condition.kind == kind

    async def run(self) -> None:
        async with asyncio.TaskGroup() as loops:
            loops.create_task(self._probe.run())
            loops.create_task(self._repeat_check())

    async def _repeat_check(self) -> None:
        while True:
            await self.check()
            period_s = AMPLE_CHECK_PERIOD_S if self._has_ample_space else CHECK_PERIOD_S
            await self._clock.sleep(RETRY_PERIOD_S if self.has_condition(POOL_BROKEN) else period_s)

    async def check(self, timeout_s: float = CHECK_TIMEOUT_S) -> None:
        if self._inspection is None or self._inspection.done():  # a hung pool must block only one thread
            self._inspection = asyncio.create_task(self._inspect())
        done, _ = await asyncio.wait({self._inspection}, timeout=timeout_s)
        self._inspected = done.pop().result() if done else _build_failure("the volume pool is not responding")
        self._update_condition()

    def _update_condition(self) -> None:
        condition = self._inspected
        if failure := self._probe.failure:
            condition = _build_failure(f"the volume pool {failure.symptom}")
            condition = replace(condition, since_ms=failure.since_ms, unwritable_ms=failure.unwritable_ms)
        self._report(condition)

    async def _inspect(self) -> NodeCondition | None:
        try:
            space = await self._pool.grow()
        except CloudlessError as error:
            return _build_failure(error.message)
        self._has_ample_space = space.available_bytes + space.headroom_bytes >= AMPLE_FREE_BYTES
        hysteresis_bytes = space.headroom_bytes // 16 if self.has_condition(POOL_FULL) else 0
        return _FULL if space.available_bytes < hysteresis_bytes else None

    def _report(self, condition: NodeCondition | None) -> None:
        if condition is None:
            if self.condition is None:
                return
            logger.info("the volume pool is healthy again")
        else:
            if self.condition is not None and self.condition.message == condition.message:
                return
            logger.error("{}", condition.message)
            condition = replace(condition, since_ms=condition.since_ms or self._clock.wall_ms())
        self.condition = condition
        self._on_change()


def _build_failure(message: str) -> NodeCondition:
    return NodeCondition(kind=POOL_BROKEN, message=message, fix=_REPAIR)
