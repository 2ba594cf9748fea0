"""Detect that the host as a whole is running out of memory, and report the `memory-pressure` condition.

The agent keeps starting and restarting its tasks under memory pressure, because a restart often frees the memory. The
leader decides which tasks to place elsewhere.

Page cache counts as available memory, and swap does not. A task that reaches its own limit causes no pressure. The
threshold is 2.5 times as high while memory reclaim stalls processes for 10% of the time.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import replace

from loguru import logger

from cloudless.adapters.host.memory_stats import (
    GROWTH_MAX_BYTES_PER_S,
    HostMemory,
    get_floor_bytes,
    get_threshold_bytes,
    measure_memory,
)
from cloudless.agent.state.memory_usage import MemoryUsage
from cloudless.core.model.node_condition import MEMORY_PRESSURE, MemoryDiagnosis, NodeCondition
from cloudless.core.text.quantities import format_size
from cloudless.ports import Clock

POLL_PERIOD_MIN_S, POLL_PERIOD_MAX_S = 0.1, 2.0
START_AFTER_S = 2.0
"""How long memory must be short before the condition starts. A single low measurement is ignored."""
CLEAR_AFTER_S = 10.0
OOM_KILL_HOLD_S = 20.0
"""How long an OOM kill counts as a shortage. The kill frees memory, but the process often restarts and grows again."""
RECOVERY_FACTOR = 1.25
"""The condition clears only when this multiple of the threshold is available, so that it does not flap."""
STALLED_PERCENT_MAX = 10.0
STALL_THRESHOLD_FACTOR = 2.5
"""Stalls count only while less than this multiple of the threshold is available.

The kernel also counts the stalls of a task that has reached its own memory limit, which is not a fault of the node.
"""
_FIX = (
    "Stop or restart the process that uses the memory (`cloudless task top` and `top` show it), and set memory limits "
    "for your services"
)


class MemoryMonitor:
    """Monitors the host's available memory. `on_change` is called when the condition starts or clears.

    The `listeners` receive each measurement, and must not block. `diagnose` names the cause of the pressure.
    """

    def __init__(
        self,
        clock: Clock,
        on_change: Callable[[], None],
        measure: Callable[[], HostMemory | None] = measure_memory,
        on_usage_change: Callable[[], None] = lambda: None,
    ) -> None:
        self.usage = MemoryUsage()
        self.listeners: list[Callable[[HostMemory], None]] = []
        self.diagnose: Callable[[HostMemory], MemoryDiagnosis | None] = lambda _: None
        self._clock = clock
        self._on_change = on_change
        self._on_usage_change = on_usage_change
        self._measure = measure
        self._condition: NodeCondition | None = None
        self._changing_since_s: float | None = None
        self._previous: HostMemory | None = None
        self._oom_kill_until_s = -math.inf

    def list_conditions(self) -> tuple[NodeCondition, ...]:
        return () if self._condition is None else (self._condition,)

    async def run(self) -> None:
        """Measure the memory periodically until canceled. The kernel's files never block, so no thread is needed."""
        while True:
            await self._clock.sleep(_choose_period_s(self._previous))
            self.check()
            if self._previous is not None and self.usage.update(self._previous, self._clock.monotonic_s()):
                self._on_usage_change()

    def check(self) -> None:
        """Measure the memory and update the condition.

        The first measurement takes effect immediately, so that an agent restart does not clear the condition.
        """
        is_first, is_reported, now_s = self._previous is None, self._condition is not None, self._clock.monotonic_s()
        message = self._find_shortage(now_s)
        if bool(message) == is_reported:
            self._changing_since_s = None
            self._update_diagnosis()
            return
        if self._changing_since_s is None:
            self._changing_since_s = now_s
        if is_first or now_s - self._changing_since_s >= (CLEAR_AFTER_S if is_reported else START_AFTER_S):
            self._changing_since_s = None
            self._set_condition(message)

    def _find_shortage(self, now_s: float) -> str:
        memory = self._measure()
        if memory is None:
            return ""
        if self._previous is not None and _ran_out_of_memory(self._previous, memory):
            self._oom_kill_until_s = now_s + OOM_KILL_HOLD_S
        self._previous = memory
        for listener in self.listeners:
            listener(memory)
        if now_s < self._oom_kill_until_s:
            return "memory is exhausted: the kernel has killed a process because the host ran out of memory"
        return _describe_shortage(memory, 1.0 if self._condition is None else RECOVERY_FACTOR)

    def _update_diagnosis(self) -> None:
        """Every change is written to etcd, so the diagnosis follows only large changes."""
        if self._condition is None or self._previous is None or (found := self.diagnose(self._previous)) is None:
            return
        known = self._condition.memory
        if known is None or _has_changed(known, found):
            self._condition = replace(self._condition, memory=found)
            self._on_change()

    def _set_condition(self, message: str) -> None:
        if message:
            logger.warning("{}", message)
            since_ms = self._clock.wall_ms()
            self._condition = NodeCondition(kind=MEMORY_PRESSURE, message=message, fix=_FIX, since_ms=since_ms)
        else:
            logger.info("the host has enough available memory again")
            self._condition = None
        self._on_change()


def _has_changed(known: MemoryDiagnosis, found: MemoryDiagnosis) -> bool:
    has_stopped_growing = bool(known.limit_mb) and not found.limit_mb
    return known.workload != found.workload or has_stopped_growing or found.growth_bytes >= 2 * known.growth_bytes


def _get_threshold_mb(memory: HostMemory) -> int:
    return get_threshold_bytes(memory) >> 20


def _choose_period_s(memory: HostMemory | None) -> float:
    if memory is None:
        return POLL_PERIOD_MAX_S
    spare_bytes = memory.free_bytes - get_floor_bytes(memory)
    return max(POLL_PERIOD_MIN_S, min(POLL_PERIOD_MAX_S, spare_bytes / GROWTH_MAX_BYTES_PER_S))


def _ran_out_of_memory(before: HostMemory, after: HostMemory) -> bool:
    """Return whether the host ran out of memory between two measurements, which a fast leak can cause.

    The kernel does not count such OOM kills separately from those at a task's own limit. They differ in that the host
    has reached its limit and has lost almost all of its page cache.
    """
    has_lost_cache = after.cache_bytes >> 20 < _get_threshold_mb(after) * STALL_THRESHOLD_FACTOR
    return after.oom_kills > before.oom_kills and after.limit_hits > before.limit_hits and has_lost_cache


def _describe_shortage(memory: HostMemory, factor: float) -> str:
    """Describe the memory shortage, or return "" if there is none. `factor` scales the threshold."""
    available_mb = memory.available_bytes >> 20
    threshold_mb = _get_threshold_mb(memory)
    if available_mb < threshold_mb * factor:
        return f"memory is exhausted: available memory fell below {format_size(threshold_mb << 20)}"
    is_stalled = memory.stalled_percent * factor >= STALLED_PERCENT_MAX
    if is_stalled and available_mb < threshold_mb * STALL_THRESHOLD_FACTOR * factor:
        return "memory is exhausted: processes are stalled while the kernel reclaims memory"
    return ""
