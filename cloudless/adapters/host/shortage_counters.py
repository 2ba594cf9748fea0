"""Read the kernel's counters that show whether a task or the host is short of a resource. The functions block.

Only a task's own cgroups are read, because a shared parent would attribute the waiting of other processes to the task.
"""

from __future__ import annotations

import glob
import os
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from cloudless.core.tasks.resource_usage import UNKNOWN, ShortageCounters

AT_LIMIT_SHARE = 0.9
"""The kernel reclaims memory in batches, so a cgroup at its limit uses slightly less than the limit."""
_CGROUP_MOUNT = "sys/fs/cgroup"
_CONTAINER_PATTERNS = (
    "system.slice/docker-{}.scope",  # the systemd driver
    "docker/{}",  # the cgroupfs driver
    "user.slice/user-*.slice/user@*.service/user.slice/docker-{}.scope",  # rootless Docker
    "*.slice/docker-{}.scope",  # a custom `cgroup-parent`
    "*.slice/*.slice/docker-{}.scope",
    "*/{}",
)
_STEAL_COLUMN = 7
"""The last of the columns of /proc/stat that add up to the total CPU time."""


class CgroupDirectories(NamedTuple):
    """The cgroups of one task. Only `unified`, the cgroup of version 2, has pressure files, even on a hybrid host."""

    unified: Path | None = None
    cpu: Path | None = None
    memory: Path | None = None
    io: Path | None = None


def find_container_cgroups(container_id: str, root: Path = Path("/")) -> CgroupDirectories:
    """Search by ID, because Docker's PIDs are meaningless to an agent in a container. `root` contains /sys."""
    mount = root / _CGROUP_MOUNT
    if (mount / "cgroup.controllers").exists():
        cgroup = _find_container_cgroup(mount, container_id)
        return CgroupDirectories(cgroup, cgroup, cgroup, cgroup)
    hierarchies = ("unified", "cpu", "memory", "blkio")
    return CgroupDirectories(*(_find_container_cgroup(mount / name, container_id) for name in hierarchies))


def read_cgroup_counters(cgroups: CgroupDirectories) -> ShortageCounters:
    cpu = _read_entries(cgroups.cpu, "cpu.stat")
    is_populated = _read_entries(cgroups.unified, "cgroup.events").get("populated")
    unified = cgroups.unified if is_populated else None  # An empty cgroup reports no pressure.
    return ShortageCounters(
        periods=cpu.get("nr_periods", UNKNOWN),
        throttled_periods=cpu.get("nr_throttled", UNKNOWN),
        cpu_wait_s=_read_wait_s(unified, "cpu.pressure"),
        memory_wait_s=_read_wait_s(unified, "memory.pressure"),
        io_wait_s=_read_wait_s(unified, "io.pressure"),
        disk_bytes=_read_disk_bytes(cgroups.io),
        refaulted_bytes=_read_refaulted_bytes(cgroups.memory),
        is_at_memory_limit=_is_at_memory_limit(cgroups.memory),
    )


def read_cpu_s(cgroups: CgroupDirectories) -> float:
    """A cgroup of version 2 counts its CPU time even without the CPU controller."""
    usage_us = _read_entries(cgroups.unified, "cpu.stat").get("usage_usec")
    return UNKNOWN if usage_us is None else usage_us / 1e6


def read_host_counters(root: Path = Path("/")) -> ShortageCounters:
    """`root` contains /proc, /run and /sys."""
    ticks = _read_cpu_ticks(root)
    return ShortageCounters(
        cpu_wait_s=_read_host_wait_s(root, "cpu"),
        memory_wait_s=_read_host_wait_s(root, "memory"),
        io_wait_s=_read_host_wait_s(root, "io"),
        cpu_ticks=sum(ticks) if ticks else UNKNOWN,
        stolen_ticks=ticks[_STEAL_COLUMN] if ticks else UNKNOWN,
    )


def sum_disk_bytes(pids: Iterable[int], root: Path = Path("/")) -> int:
    """Return the disk traffic of processes and their reaped children, for tasks without an I/O cgroup."""
    amounts = []
    for process in (root / "proc" / str(pid) for pid in pids):
        if entries := _read_entries(process, "io"):
            amounts.append(entries["read_bytes:"] + entries["write_bytes:"])
        elif process.exists():  # The process belongs to another user, or the kernel has no I/O accounting.
            return UNKNOWN
    return sum(amounts) if amounts else UNKNOWN


def _find_container_cgroup(hierarchy: Path, container_id: str) -> Path | None:
    for pattern in _CONTAINER_PATTERNS:
        if matches := glob.glob(pattern.format(container_id), root_dir=hierarchy):
            return hierarchy / matches[0]
    return None


def _read_host_wait_s(root: Path, resource: str) -> float:
    """In an LXC guest, the root cgroup is the host, and /proc describes the physical machine.

    Without systemd, the root cgroup may instead be the container in which the agent runs.
    """
    if os.path.isdir(root / "run/systemd/system"):
        for mount in (root / _CGROUP_MOUNT, root / _CGROUP_MOUNT / "unified"):
            if (wait_s := _read_wait_s(mount, f"{resource}.pressure")) != UNKNOWN:
                return wait_s
    return _read_wait_s(root / "proc/pressure", resource)


def _read_wait_s(directory: Path | None, name: str) -> float:
    """Parse the line `some avg10=0.00 avg60=0.00 avg300=0.00 total=MICROSECONDS`."""
    with suppress(ValueError):
        for row in _read_rows(directory, name) or ():
            if row[0] == "some":
                return int(_parse_assignments(row).get("total", "")) / 1e6
    return UNKNOWN


def _read_cpu_ticks(root: Path) -> list[int]:
    with suppress(ValueError):
        for name, *columns in _read_rows(root / "proc", "stat") or ():
            if name == "cpu" and len(columns) > _STEAL_COLUMN:
                return [int(column) for column in columns[: _STEAL_COLUMN + 1]]
    return []


def _read_disk_bytes(cgroup: Path | None) -> int:
    with suppress(ValueError):
        if (rows := _read_rows(cgroup, "io.stat")) is not None:
            devices = map(_parse_assignments, rows)
            return sum(int(device.get("rbytes", 0)) + int(device.get("wbytes", 0)) for device in devices)
        # Version 1 lists no device unless the kernel has enabled throttling for it, so an empty list is not zero.
        rows = _read_rows(cgroup, "blkio.throttle.io_service_bytes_recursive") or []
        if amounts := [int(row[-1]) for row in rows if row[1:2] in (["Read"], ["Write"])]:
            return sum(amounts)
    return UNKNOWN


def _read_refaulted_bytes(cgroup: Path | None) -> int:
    """Linux 5.9 split the counter into anonymous and file pages. Version 1 has the prefix `total_` for a subtree."""
    entries = _read_entries(cgroup, "memory.stat")
    prefix = "total_workingset_refault" if "total_cache" in entries else "workingset_refault"
    pages = [count for name, count in entries.items() if name.startswith(prefix)]
    return sum(pages) * os.sysconf("SC_PAGE_SIZE") if pages else UNKNOWN


def _is_at_memory_limit(cgroup: Path | None) -> bool:
    for names in (("memory.current", "memory.max"), ("memory.usage_in_bytes", "memory.limit_in_bytes")):
        with suppress(ValueError):  # The files belong to the other version, or the limit is "max".
            used_bytes, limit_bytes = (int(row[0]) for name in names for row in _read_rows(cgroup, name) or ())
            return used_bytes >= AT_LIMIT_SHARE * limit_bytes
    return False


def _parse_assignments(words: list[str]) -> dict[str, str]:
    return {name: value for name, _, value in (word.partition("=") for word in words)}


def _read_entries(directory: Path | None, name: str) -> dict[str, int]:
    return {row[0]: int(row[-1]) for row in _read_rows(directory, name) or () if row[-1].isdigit()}


def _read_rows(directory: Path | None, name: str) -> list[list[str]] | None:
    """Return the words of each line, or None if the file is unreadable, as pressure files are with `psi=0`."""
    if directory is not None:
        with suppress(OSError, ValueError):
            return [words for line in (directory / name).read_text("ascii").splitlines() if (words := line.split())]
    return None
