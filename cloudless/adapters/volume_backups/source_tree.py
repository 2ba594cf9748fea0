"""Walk a directory tree that untrusted tasks may be changing.

Each entry is opened with O_PATH, which follows no symlink and does not open a FIFO or a device. All later access goes
through that descriptor, so replacing the entry cannot redirect it. Memory use depends only on the depth of the tree.
"""

from __future__ import annotations

import math
import os
import stat
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

from cloudless.errors import BackupError

DEPTH_MAX = 200
"""Keeps the walk within Python's recursion limit and the default limit of open files."""


class SourceEntry(NamedTuple):
    """An open file of any type. `parts` is its path in the tree."""

    fd: int
    status: os.stat_result
    parts: tuple[str, ...]

    @property
    def proc_path(self) -> str:
        """A path that always refers to this file."""
        return f"/proc/self/fd/{self.fd}"


@contextmanager
def open_entry(name: str | Path, parent: SourceEntry | None = None) -> Iterator[SourceEntry]:
    """Open an entry of `parent`, or the top of a tree. The top may be a symlink, because tasks cannot replace it."""
    parts = (*parent.parts, str(name)) if parent else ()
    if len(parts) > DEPTH_MAX:
        raise BackupError(
            f"cannot copy the volume: the directory {parts[0]!r} is nested more than {DEPTH_MAX} levels deep",
            hint="remove the nested directories, or back up the volume with a dump command",
        )
    flags = os.O_PATH | (os.O_NOFOLLOW if parent else os.O_DIRECTORY)
    fd = os.open(name, flags, dir_fd=parent.fd if parent else None)
    try:
        yield SourceEntry(fd, os.fstat(fd), parts)
    finally:
        os.close(fd)


def list_names(directory: str | int) -> Iterator[str]:
    with os.scandir(directory) as entries:
        for entry in entries:
            yield entry.name


def list_files(entry: SourceEntry, deadline_s: float = math.inf) -> Iterator[SourceEntry]:
    """Yield the regular files of a tree. Raises TimeoutError after the monotonic deadline."""
    if time.monotonic() > deadline_s:
        raise TimeoutError
    if stat.S_ISREG(entry.status.st_mode):
        yield entry
    elif stat.S_ISDIR(entry.status.st_mode):
        for name in list_names(entry.proc_path):
            with suppress(FileNotFoundError), open_entry(name, entry) as child:
                yield from list_files(child, deadline_s)


@dataclass(slots=True)
class TreeUsage:
    """The size of directory trees. `devices` has several entries if they contain a mount or a Btrfs subvolume."""

    size_bytes: int = 0
    disk_bytes: int = 0
    inodes: int = 0
    file_count: int = 0
    devices: set[int] = field(default_factory=set)

    def add(self, entry: SourceEntry, on_entry: Callable[[], None]) -> None:
        on_entry()
        status = entry.status
        self.inodes += 1
        if stat.S_ISREG(status.st_mode):
            self.file_count += 1
            self.size_bytes += status.st_size
            self.disk_bytes += status.st_blocks * 512 // max(1, status.st_nlink)
        elif stat.S_ISDIR(status.st_mode):
            self.disk_bytes += status.st_blocks * 512
            self.devices.add(status.st_dev)
            for name in list_names(entry.proc_path):
                with suppress(FileNotFoundError), open_entry(name, entry) as child:
                    self.add(child, on_entry)


def measure_tree(path: Path) -> TreeUsage:
    usage = TreeUsage()
    with open_entry(path) as top:
        usage.add(top, lambda: None)
    return usage
