"""Trust the ctime of a file that a running database keeps open, without flushing the whole file system.

This refines the second check of `timestamp_trust`. Writing back the file itself makes its pages read-only in every
mapping. The idle time of `IDLE_S` is needed only for a page fault or a direct write in progress. A file that no process
maps or has opened with O_DIRECT can have neither, so a much shorter time suffices.
"""

from __future__ import annotations

import glob
import os
import re
from contextlib import suppress

from cloudless.adapters.volume_backups.kept_copies.writeback import write_back
from cloudless.adapters.volume_backups.timestamp_trust import (
    TimestampTrust,
    has_changed_before,
    has_no_writer,
    list_direct_io_inodes,
    wait_for_buffered_writes,
)

BUFFERED_IDLE_NS = 10**9
"""Covers an asynchronous direct write whose file descriptor has just been closed."""
SCAN_BYTES_MIN = 32 << 20
"""Reading a smaller file again is faster than inspecting all processes."""
_SHARED_MAPPING = re.compile(rb"(?m)^\S+ ...s \S+ \S+ (\d+)")


class OpenFileTrust(TimestampTrust):
    def start_pass(self) -> None:
        super().start_pass()
        self._unbuffered_inodes: set[int] | None = None

    def covers_content(self, fd: int, status: os.stat_result) -> bool:
        return self.covers_metadata(status) and (has_no_writer(fd) or self._is_idle(fd, status))

    def _is_idle(self, fd: int, status: os.stat_result) -> bool:
        if not self._has_ordinary_writeback:
            return False
        if not has_changed_before(status, self._idle_before_ns) and not self._is_idle_and_buffered(status):
            return False
        with suppress(OSError):
            write_back(fd, wait=True)
            return wait_for_buffered_writes(fd, status)
        return False

    def _is_idle_and_buffered(self, status: os.stat_result) -> bool:
        """Only root can inspect every process. A mapping that is newer than the pass changes the ctime when used."""
        is_idle = has_changed_before(status, self._pass_started_at_ns - BUFFERED_IDLE_NS)
        if not is_idle or status.st_size < SCAN_BYTES_MIN or os.geteuid() != 0:
            return False
        if self._unbuffered_inodes is None:
            self._unbuffered_inodes = list_direct_io_inodes() | _list_mapped_inodes()
        return status.st_ino not in self._unbuffered_inodes


def _list_mapped_inodes() -> set[int]:
    inodes: set[int] = set()
    for path in glob.iglob("/proc/[0-9]*/maps"):
        with suppress(OSError), open(path, "rb") as file:
            inodes.update(map(int, _SHARED_MAPPING.findall(file.read())))
    return inodes
