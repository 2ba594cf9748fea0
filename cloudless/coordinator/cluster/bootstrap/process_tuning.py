"""Set the memory limit of etcd and the CPU priorities of etcd and the coordinator."""

from __future__ import annotations

from cloudless.adapters.host.process_priority import set_niceness
from cloudless.adapters.host.system_stats import Machine

ETCD_NICENESS = -10
COORDINATOR_NICENESS = -5
MEMORY_MIN_BYTES, MEMORY_MAX_BYTES = 160 << 20, 1 << 30


def etcd_memory_limit(machine: Machine) -> int:
    """Return the soft memory limit for etcd in bytes. The limit is a quarter of the available memory, clamped to a
    fixed range.

    If the limit is too low, etcd spends up to half of its CPU time on garbage collection. 20,000 tasks and their
    history need about 300 MB.
    """
    limits = [size for size in (machine.memory_bytes, machine.memory_limit_bytes) if size > 0]
    return max(MEMORY_MIN_BYTES, min(MEMORY_MAX_BYTES, min(limits, default=0) // 4))


def raise_etcd_priority(pid: int) -> bool:
    """Raise the CPU priority of etcd above that of other processes. Return whether the change was permitted."""
    return set_niceness(pid, ETCD_NICENESS)


def raise_coordinator_priority(pid: int) -> bool:
    """Raise the CPU priority of the coordinator to just below that of etcd. Return whether the change was permitted.

    The coordinator needs the higher priority to renew its lease on time.
    """
    return set_niceness(pid, COORDINATOR_NICENESS)
