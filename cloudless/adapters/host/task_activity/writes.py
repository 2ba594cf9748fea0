"""Find the files that a task changes in its volumes. All calls block.

`MountWatch` sees only the writes through the task's own mounts, so it works for volumes that other tasks use too. It
requires root, and misses renames and writes through memory maps. `DirectoryScan` sees every change but not its author,
so it suits only the volumes that no other task uses.
"""

from __future__ import annotations

import ctypes
import os
import struct
import time
import weakref
from collections import deque
from collections.abc import Collection, Iterator
from contextlib import suppress
from itertools import islice
from pathlib import Path

from cloudless.adapters.host.mounts import parse_mounts
from cloudless.core.tasks.migration_progress import Write

SCANNED_ENTRIES_MAX = 2_000
READS_MAX = 256
_LIBC = ctypes.CDLL(None, use_errno=True)
_FAN_CLOEXEC_NONBLOCK = 0x3
_FAN_MARK_ADD_MOUNT = 0x11
_FAN_MODIFY = 0x2
_AT_FDCWD = -100
_EVENT = struct.Struct("=16xi4x")
"""The descriptor in `struct fanotify_event_metadata`."""
_EVENTS_PER_READ = 64
_KERNEL_FILESYSTEMS = frozenset({"devtmpfs", "devpts", "proc", "sysfs", "cgroup", "cgroup2"})
"""Reading an event opens its file, which can have side effects for a device."""


class MountWatch:
    """Receives the fanotify events of the mounts at `paths` in the mount namespace of a process."""

    def __init__(self, pid: int, paths: Collection[str]) -> None:
        self._descriptor = -1
        with suppress(OSError):
            if points := _find_mount_points(pid, paths):
                self._descriptor = _LIBC.fanotify_init(_FAN_CLOEXEC_NONBLOCK, os.O_NONBLOCK | os.O_CLOEXEC)
            if self._descriptor < 0:
                return
            # A thread may still be reading when its caller is canceled, so the caller cannot close the descriptor.
            weakref.finalize(self, os.close, self._descriptor)
            for point in points:
                path = os.fsencode(f"/proc/{pid}/root{point}")
                _LIBC.fanotify_mark(
                    self._descriptor, _FAN_MARK_ADD_MOUNT, ctypes.c_uint64(_FAN_MODIFY), _AT_FDCWD, path
                )

    def list_writes(self, now_s: float) -> list[Write]:
        """Return the writes since the previous call."""
        writes: dict[str, Write] = {}
        for descriptor in self._read_events():
            with suppress(OSError):
                path, status = os.readlink(f"/proc/self/fd/{descriptor}"), os.fstat(descriptor)
                if status.st_nlink and len(writes) < SCANNED_ENTRIES_MAX:
                    writes[path] = _to_write(path, status, now_s)
            os.close(descriptor)
        return list(writes.values())

    def _read_events(self) -> Iterator[int]:
        with suppress(OSError):  # The queue is empty, or there is no watch.
            for _ in range(READS_MAX):
                events = os.read(self._descriptor, _EVENTS_PER_READ * _EVENT.size)
                yield from (descriptor for (descriptor,) in _EVENT.iter_unpack(events) if descriptor >= 0)


def _find_mount_points(pid: int, paths: Collection[str]) -> list[str]:
    """Return the mount points of `paths`. The mounts of the agent's own namespace are shared with other processes."""
    if os.readlink(f"/proc/{pid}/ns/mnt") == os.readlink("/proc/self/ns/mnt"):
        return []
    mounts = parse_mounts(Path(f"/proc/{pid}/mountinfo").read_text(encoding="latin-1"))
    # A symlink in the image, such as /var/run, changes the parents of a mount point.
    moved = {os.path.basename(path.rstrip("/")) for path in paths if path.rstrip("/") not in mounts}
    declared = {path.rstrip("/") for path in paths}
    points = (mount.path for mount in mounts.values() if mount.kind not in _KERNEL_FILESYSTEMS and mount.path != "/")
    return [point for point in points if point in declared or os.path.basename(point) in moved]


class DirectoryScan:
    """Compares the change times in a directory that a task mounts at `mount_path`. Deep entries may be missed."""

    def __init__(self, directory: Path, mount_path: str) -> None:
        self._directory = str(directory)
        self._mount_path = mount_path
        self._scanned_at_ns = time.time_ns()

    def list_writes(self, now_s: float) -> list[Write]:
        """Return the files that have changed since the previous call."""
        since_ns, self._scanned_at_ns = self._scanned_at_ns, time.time_ns()
        writes = []
        for entry in islice(self._walk(), SCANNED_ENTRIES_MAX):
            with suppress(OSError):
                status = entry.stat(follow_symlinks=False)
                if entry.is_file(follow_symlinks=False) and since_ns < status.st_ctime_ns <= time.time_ns():
                    writes.append(_to_write(self._mount_path + entry.path.removeprefix(self._directory), status, now_s))
        return writes

    def _walk(self) -> Iterator[os.DirEntry[str]]:
        directories = deque([self._directory])
        while directories:
            with suppress(OSError), os.scandir(directories.popleft()) as entries:
                for entry in entries:
                    if entry.is_dir(follow_symlinks=False):
                        directories.append(entry.path)
                    yield entry


def _to_write(path: str, status: os.stat_result, now_s: float) -> Write:
    return Write(path, status.st_size, now_s - max(0.0, time.time() - status.st_ctime))
