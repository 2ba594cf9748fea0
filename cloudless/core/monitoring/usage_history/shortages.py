"""The series that show whether a workload or a host is short of a resource. A missing reading is UNKNOWN."""

from __future__ import annotations

from collections.abc import Sequence

from cloudless.core.tasks.resource_usage import UNKNOWN, ShortageCounters

CPU_THROTTLED = "cpu_throttled_percent"
"""The share of a workload's scheduling periods in which it reached its CPU limit. It is 0 without a limit."""
CPU_PRESSURE = "cpu_pressure_percent"
MEMORY_PRESSURE = "memory_pressure_percent"
IO_PRESSURE = "io_pressure_percent"
"""The share of the minute in which a process waited for the resource. A workload has the value of its worst task.

CPU pressure includes the time in which a task was throttled. A host's pressure includes that of all its tasks.
"""
CPU_STEAL = "cpu_steal_percent"
"""The share of a host's CPU time that its hypervisor withheld."""
DISK_BYTES = "disk_bytes_per_second"
"""The bytes that a workload read from and wrote to block devices."""
MEMORY_LIMIT_REFAULTS = "memory_limit_refault_bytes_per_second"
"""The evicted memory that a workload read again while it was at its own memory limit.

A task whose files do not fit into its limit shows more I/O pressure than memory pressure, and its memory usage is low
because it excludes the inactive page cache. Only this series distinguishes that task from one with a slow disk.
"""

WORKLOAD_METRICS = (CPU_THROTTLED, CPU_PRESSURE, MEMORY_PRESSURE, IO_PRESSURE, DISK_BYTES, MEMORY_LIMIT_REFAULTS)
HOST_METRICS = (CPU_PRESSURE, MEMORY_PRESSURE, IO_PRESSURE, CPU_STEAL)
SHORTAGE_METRICS = frozenset(WORKLOAD_METRICS + HOST_METRICS)
_ADDITIVE_METRICS = (DISK_BYTES, MEMORY_LIMIT_REFAULTS)

NEW_TASK_COUNTERS = ShortageCounters(
    periods=0, throttled_periods=0, cpu_wait_s=0, memory_wait_s=0, io_wait_s=0, disk_bytes=0, refaulted_bytes=0
)


def compute_shortages(before: ShortageCounters, after: ShortageCounters, between_s: float) -> dict[str, float]:
    """Return the value of each metric between two readings of one task or host."""
    if between_s <= 0:
        return dict.fromkeys(WORKLOAD_METRICS + HOST_METRICS, UNKNOWN)
    throttled_periods = _subtract(after.throttled_periods, before.throttled_periods)
    stolen_ticks = _subtract(after.stolen_ticks, before.stolen_ticks)
    refaults = _compute_rate(_subtract(after.refaulted_bytes, before.refaulted_bytes), between_s)
    is_at_memory_limit = before.is_at_memory_limit or after.is_at_memory_limit
    return {
        CPU_THROTTLED: _compute_percent(throttled_periods, _subtract(after.periods, before.periods)),
        CPU_PRESSURE: _compute_percent(_subtract(after.cpu_wait_s, before.cpu_wait_s), between_s),
        MEMORY_PRESSURE: _compute_percent(_subtract(after.memory_wait_s, before.memory_wait_s), between_s),
        IO_PRESSURE: _compute_percent(_subtract(after.io_wait_s, before.io_wait_s), between_s),
        CPU_STEAL: _compute_percent(stolen_ticks, _subtract(after.cpu_ticks, before.cpu_ticks)),
        DISK_BYTES: _compute_rate(_subtract(after.disk_bytes, before.disk_bytes), between_s),
        MEMORY_LIMIT_REFAULTS: refaults if is_at_memory_limit or refaults == UNKNOWN else 0,
    }


def combine_tasks(metric: str, values: Sequence[float]) -> float:
    """Return a workload's value. It is UNKNOWN instead of too low if one task has no reading."""
    if UNKNOWN in values:
        return UNKNOWN
    return sum(values) if metric in _ADDITIVE_METRICS else max(values)


def _subtract(after: float, before: float) -> float:
    """Return UNKNOWN if a reading is missing or the counter was reset."""
    return after - before if 0 <= before <= after else UNKNOWN


def _compute_percent(part: float, whole: float) -> float:
    if UNKNOWN in (part, whole):
        return UNKNOWN
    return min(100, round(100 * part / whole, 1)) if whole else 0


def _compute_rate(amount: float, between_s: float) -> float:
    return UNKNOWN if amount == UNKNOWN else round(amount / between_s)
