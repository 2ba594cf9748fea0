"""Find the resources that one service is short of on one node."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from cloudless.core.model import Verdict
from cloudless.core.monitoring.problems.slow_routes.readings import Reading, Readings
from cloudless.core.monitoring.problems.workloads.crashes import find_history
from cloudless.core.monitoring.problems.workloads.exhausted_limits import is_exhausted
from cloudless.core.monitoring.usage_history import shortages as metrics
from cloudless.core.monitoring.usage_history.series import CPU, MEMORY, NODE
from cloudless.core.state import Task
from cloudless.core.tasks.crash_history import FailureReason

THROTTLED_PERCENT = 25.0
ALWAYS_THROTTLED_PERCENT = 90.0
PRESSURE_PERCENT = 10.0
"""Pressure is a share of the minute, so a service that is mostly idle shows little even if every request waits."""
HOST_PRESSURE_PERCENT = 25.0
STEAL_PERCENT = 10.0
IDLE_MILLICORES = 20
"""A service that uses less CPU time is waiting for something else, however busy its host is."""
SATURATED_PERCENT = 50.0
"""A level that the route has tolerated before counts only from here. A healthy database often waits for fsync."""
REFAULT_BYTES_PER_S = 1e6
_PRESSURES = (metrics.CPU_PRESSURE, metrics.MEMORY_PRESSURE, metrics.IO_PRESSURE)


class Evidence(NamedTuple):
    """`is_own` is false for a reading of the whole host. `strength` is the reading as a multiple of its threshold."""

    has_risen: bool
    is_own: bool
    strength: float
    is_unchanged: bool = False
    is_saturated: bool = True


class ShortageAnalysis:
    """`tasks` are the service's active tasks on the node."""

    def __init__(self, readings: Readings, tasks: Sequence[Task]) -> None:
        self._readings = readings
        self._tasks = tasks
        desired = tasks[0].desired
        self.node_id = desired.node_id
        self.service = f"{desired.namespace}/{desired.workload}"
        self.limits = desired.spec.limits

    def find_shortages(self) -> dict[Verdict, Evidence]:
        return self._find_cpu_shortages() | (self._find_memory_shortage() or self._find_disk_shortage())

    def is_measured(self) -> bool:
        """Return whether the absence of a shortage proves anything."""
        knows_throttling = not self.limits.cpu_millicores or self._read(metrics.CPU_THROTTLED).is_known
        return knows_throttling and all(map(self._is_pressure_measured, _PRESSURES))

    def is_unsupported(self) -> bool:
        """Return whether the host cannot provide a reading, as opposed to not having taken it yet."""
        required = (metrics.CPU_THROTTLED, *_PRESSURES) if self.limits.cpu_millicores else _PRESSURES
        return any(self._readings.is_unsupported(self.node_id, self.service, metric) for metric in required)

    def _is_pressure_measured(self, metric: str) -> bool:
        return self._read(metric).is_known or 0 <= self._read(metric, NODE).value < PRESSURE_PERCENT

    def _find_cpu_shortages(self) -> dict[Verdict, Evidence]:
        """Throttling also counts as CPU pressure, so it takes precedence unless only the pressure has risen.

        A service that still gets all that its limit allows is not short of the host's CPU, whatever has risen.
        """
        throttling, pressure = self._assess_throttling(), self._assess_pressure(metrics.CPU_PRESSURE)
        steal = _assess(self._read(metrics.CPU_STEAL, NODE), STEAL_PERCENT, is_own=False)
        is_idle = 0 <= self._read(CPU).value < IDLE_MILLICORES
        if pressure and not pressure.is_own and (is_idle or self._is_any_workload_throttled()):
            pressure = None
        if is_idle and not pressure:
            steal = None
        if pressure and throttling and pressure.is_own and pressure.has_risen and self._uses_whole_cpu_limit():
            throttling = throttling._replace(has_risen=True, is_unchanged=False)
        if pressure and throttling and throttling.has_risen >= pressure.has_risen:
            pressure = None
        if pressure and steal and steal.has_risen >= pressure.has_risen:
            steal, pressure = steal._replace(is_own=pressure.is_own), None
        found = {Verdict.CPU_LIMIT: throttling, Verdict.HOST_CPU: pressure, Verdict.CPU_STEAL: steal}
        return {verdict: evidence for verdict, evidence in found.items() if evidence}

    def _assess_throttling(self) -> Evidence | None:
        if not self.limits.cpu_millicores:
            return None
        throttled, usage = self._read(metrics.CPU_THROTTLED), self._read(CPU)
        if throttled.is_known:
            # A task that runs in short bursts reaches its limit in few periods, but then waits for long.
            is_waiting = self._read(metrics.CPU_PRESSURE).value >= PRESSURE_PERCENT
            return _assess(throttled, PRESSURE_PERCENT if is_waiting else THROTTLED_PERCENT)
        return Evidence(usage.has_risen(0), True, 1) if self._uses_whole_cpu_limit() else None

    def _uses_whole_cpu_limit(self) -> bool:
        is_at_limit = is_exhausted(self._read(CPU).value / len(self._tasks), self.limits.cpu_millicores)
        return is_at_limit or self._read(metrics.CPU_THROTTLED).value >= ALWAYS_THROTTLED_PERCENT

    def _is_any_workload_throttled(self) -> bool:
        owners = self._readings.list_owners(self.node_id)
        return any(self._read(metrics.CPU_THROTTLED, owner).value >= THROTTLED_PERCENT for owner in owners)

    def _find_memory_shortage(self) -> dict[Verdict, Evidence]:
        if self._was_killed():
            verdict = Verdict.MEMORY_LIMIT if self.limits.memory_mb else Verdict.HOST_MEMORY
            return {verdict: Evidence(True, True, 100 / PRESSURE_PERCENT)}
        memory, disk = self._assess_pressure(metrics.MEMORY_PRESSURE), self._assess_pressure(metrics.IO_PRESSURE)
        if self._is_thrashing() and (memory or disk):
            if disk and disk.has_risen and self._read(metrics.MEMORY_LIMIT_REFAULTS).is_steady(0):
                return {}  # It reads no more than before, but each read takes longer.
            return {Verdict.MEMORY_LIMIT: max(filter(None, (memory, disk)))}
        if memory is None or (disk and disk.has_risen and not memory.has_risen):
            return {}
        is_at_limit = is_exhausted(self._read(MEMORY).value / len(self._tasks), self.limits.memory_mb * 2**20)
        return {Verdict.MEMORY_LIMIT if is_at_limit else Verdict.HOST_MEMORY: memory}

    def _was_killed(self) -> bool:
        crashes = filter(None, map(find_history, self._tasks))
        start_ms = self._readings.period.start_ms
        return any(crash.reason == FailureReason.OUT_OF_MEMORY and crash.last_at_ms >= start_ms for crash in crashes)

    def _is_thrashing(self) -> bool:
        """Return whether the service's limit makes it read its own files again, which looks like a slow disk."""
        refaults, disk = self._read(metrics.MEMORY_LIMIT_REFAULTS), self._read(metrics.DISK_BYTES)
        is_most_traffic = refaults.value > 0 and 0 < disk.value <= 2 * refaults.value
        return bool(self.limits.memory_mb) and (refaults.value >= REFAULT_BYTES_PER_S or is_most_traffic)

    def _find_disk_shortage(self) -> dict[Verdict, Evidence]:
        evidence = self._assess_pressure(metrics.IO_PRESSURE)
        return {Verdict.DISK: evidence} if evidence else {}

    def _assess_pressure(self, metric: str) -> Evidence | None:
        """A host's pressure may come from any of its processes, so it counts only if the service has no reading."""
        if (own := self._read(metric)).is_known:
            return _assess(own, PRESSURE_PERCENT)
        return _assess(self._read(metric, NODE), HOST_PRESSURE_PERCENT, is_own=False)

    def _read(self, metric: str, owner: str | None = None) -> Reading:
        return self._readings.read(self.node_id, self.service if owner is None else owner, metric)


def _assess(reading: Reading, threshold: float, *, is_own: bool = True) -> Evidence | None:
    is_unchanged, is_saturated = reading.is_steady(threshold / 2), reading.value >= SATURATED_PERCENT
    if reading.value < threshold or (is_unchanged and not is_saturated):
        return None
    return Evidence(reading.has_risen(threshold / 2), is_own, reading.value / threshold, is_unchanged, is_saturated)
