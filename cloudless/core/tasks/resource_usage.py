"""Data types for resource usage samples, and the calculation of CPU usage."""

from __future__ import annotations

from dataclasses import dataclass

UNKNOWN = -1


@dataclass(frozen=True, slots=True)
class ShortageCounters:
    """The kernel's cumulative counters for a task or a host. A counter that cannot be read is UNKNOWN."""

    periods: int = UNKNOWN
    """The scheduling periods in which the task ran with a CPU limit."""
    throttled_periods: int = UNKNOWN
    cpu_wait_s: float = UNKNOWN
    memory_wait_s: float = UNKNOWN
    io_wait_s: float = UNKNOWN
    """The time in which at least one process waited for the resource, from pressure stall information (PSI)."""
    disk_bytes: int = UNKNOWN
    refaulted_bytes: int = UNKNOWN
    """The memory that was evicted and then read again."""
    is_at_memory_limit: bool = False
    """Whether the task's memory, including its page cache, fills its own limit now."""
    cpu_ticks: int = UNKNOWN
    stolen_ticks: int = UNKNOWN


@dataclass(frozen=True, slots=True)
class Usage:
    """The combined resource usage of a group of processes.

    `cpu_s` is the cumulative CPU time and never decreases. A value that cannot be measured is UNKNOWN.
    """

    cpu_s: float = UNKNOWN
    memory_bytes: int = UNKNOWN
    counters: ShortageCounters = ShortageCounters()


def cpu_millicores(before: Usage, after: Usage, between_s: float) -> int:
    """Return the CPU usage between two samples, in millicores.

    Return UNKNOWN if a sample is unknown or the counter was reset.
    """
    if before.cpu_s < 0 or after.cpu_s < before.cpu_s or between_s <= 0:
        return UNKNOWN
    return round(1000 * (after.cpu_s - before.cpu_s) / between_s)
