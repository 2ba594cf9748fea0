"""Make restic's change detection reliable between two uploads of the same files.

restic skips a file whose inode, size and timestamps equal those in the parent snapshot, but some writes leave the
timestamps unchanged (`timestamp_trust`). Every file that may have received such a write is therefore marked by updating
its access time, which also updates its ctime. The methods block.
"""

from __future__ import annotations

import ctypes
import os
import time
from contextlib import suppress
from pathlib import Path

from cloudless.adapters.volume_backups.clock_steps import ClockSteps
from cloudless.adapters.volume_backups.source_tree import SourceEntry, list_files, open_entry
from cloudless.adapters.volume_backups.timestamp_trust import TimestampTrust, build_fingerprint

TRUSTED_FILES_MAX = 1_000_000
"""Limits the memory use to about 70 MB. Any further files are read twice."""
MARK_ATTEMPTS_MAX = 110
MARK_RETRY_S = 0.01
"""The attempts outlast the coarsest timestamp resolution, which is one second."""
_AT_FDCWD, _UTIME_NOW, _UTIME_OMIT = -100, (1 << 30) - 1, (1 << 30) - 2
_ACCESS_TIME_ONLY = (ctypes.c_long * 4)(0, _UTIME_NOW, 0, _UTIME_OMIT)
_LIBC = ctypes.CDLL(None)


class ChangeMarks:
    """`file_count` and `size_bytes` describe the regular files that `mark` has found."""

    def __init__(self, top: Path, clock_steps: ClockSteps) -> None:
        self._top = top
        self._clock_steps = clock_steps
        self._trusted: set[int] = set()
        self.file_count = self.size_bytes = 0

    def scan(self) -> None:
        """Before the first upload, record the files whose ctime will show their next change."""
        trust = TimestampTrust(self._top)
        with open_entry(self._top) as top:
            for file in list_files(top):
                if len(self._trusted) < TRUSTED_FILES_MAX and _is_trusted(file, trust):
                    self._trusted.add(build_fingerprint(file.status))

    def mark(self) -> bool:
        """Mark all other files. Return False if the next upload must read every file."""
        if self._clock_steps.poll():
            self._trusted.clear()
        is_reliable, self.file_count, self.size_bytes = bool(self._trusted), 0, 0
        with open_entry(self._top) as top:
            for file in list_files(top):
                self.file_count += 1
                self.size_bytes += file.status.st_size
                if is_reliable and build_fingerprint(file.status) not in self._trusted:
                    is_reliable = _advance_ctime(file)
        return is_reliable


def _is_trusted(file: SourceEntry, trust: TimestampTrust) -> bool:
    with suppress(OSError):
        fd = os.open(file.proc_path, os.O_RDONLY | os.O_NONBLOCK)
        try:
            return trust.covers_content(fd, file.status)
        finally:
            os.close(fd)
    return False


def _advance_ctime(file: SourceEntry) -> bool:
    for _ in range(MARK_ATTEMPTS_MAX):
        if _LIBC.utimensat(_AT_FDCWD, file.proc_path.encode(), _ACCESS_TIME_ONLY, 0):
            return False
        if os.fstat(file.fd).st_ctime_ns != file.status.st_ctime_ns:
            return True
        time.sleep(MARK_RETRY_S)
    return False
