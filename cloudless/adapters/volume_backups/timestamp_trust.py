"""Decide whether the next change of a file will change its ctime. Later passes may skip only such a file.

The function names are those of Linux 6.12. A task cannot set the ctime, but three kinds of write leave it unchanged:

1. A write in the same clock tick (`current_time`), or in the same second on ext4 with small inodes. The ctime must
   therefore be in the past before the file is read. A clock step can repeat a tick, and invalidates all decisions.
2. A write in flight, because the kernel sets the ctime before it copies the data (`ext4_write_checks`).
3. A write to a mapped page that is already writable. Only a page fault sets the ctime (`ext4_page_mkwrite`).

Either of two checks excludes the last two kinds:

- No process has the file open for writing, which the kernel confirms by granting a read lease
  (`check_conflicting_open`). A mapping and a request of AIO or io_uring keep their file open. This holds on ext4 and
  XFS, also with DAX or `data=journal`.
- The file is on ext4, and had been idle for `IDLE_S` when the backup started. `syncfs` writes all dirty pages, which
  makes them read-only in every mapping (`mpage_submit_folio`, `folio_clear_dirty_for_io`, `page_vma_mkclean_one`).
  DAX and `data=journal` write back differently, and are excluded. A buffered write holds the inode's lock
  (`ext4_buffered_write_iter`), for which SEEK_DATA waits (`ext4_llseek`). A reader cannot wait for direct I/O, so files
  that are open with O_DIRECT are excluded. The idle time covers what cannot be observed: a page fault in progress, and
  a direct write without a visible file descriptor.

Other file systems are never trusted. For example, tmpfs has no writeback, and NFS uses the server's clock.

While the lease is held, a task that opens the file for writing with O_NONBLOCK gets EAGAIN.
"""

from __future__ import annotations

import errno
import fcntl
import glob
import os
import re
import signal
import sys
import time
from contextlib import suppress
from functools import cached_property
from pathlib import Path

from cloudless.adapters.host.durable_files import sync_filesystem
from cloudless.adapters.volume_backups.clock_steps import CLOCK_REALTIME_COARSE

IDLE_S = 60
_SECOND_NS = 10**9
_GET_FLAGS, _JOURNAL_DATA, _DAX = 0x80086601, 0x4000, 0x2000000
_OTHER_WRITEBACK = frozenset({"data=journal", "dax", "dax=always"})


def build_fingerprint(status: os.stat_result) -> int:
    """A reused inode has a new ctime. The other fields are included because `stat` does not read them atomically."""
    return hash((status[:7], status.st_mtime_ns, status.st_ctime_ns))  # mode, inode, device, links, owners and size


def has_changed_before(status: os.stat_result, time_ns: int) -> bool:
    """Return whether an entry's last change certainly precedes a reading of the coarse clock."""
    resolution_ns = 1 if status.st_ctime_ns % _SECOND_NS else _SECOND_NS
    return status.st_ctime_ns + resolution_ns <= time_ns


class TimestampTrust:
    """Covers the file system of `top`, without nested mounts. Create a new instance after a clock step."""

    def __init__(self, top: Path, idle_s: int = IDLE_S) -> None:
        self._top = top
        self._device = top.stat().st_dev
        disk = Path(f"/sys/dev/block/{os.major(self._device)}:{os.minor(self._device)}").resolve().name
        self._ext4_options = Path(f"/proc/fs/ext4/{disk}/options")  # unlike the mount table, this includes defaults
        self.is_supported = self._ext4_options.exists() or Path(f"/sys/fs/xfs/{disk}").exists()
        self.start_pass()
        self._idle_before_ns = self._pass_started_at_ns - idle_s * _SECOND_NS

    def start_pass(self) -> None:
        self._pass_started_at_ns = time.clock_gettime_ns(CLOCK_REALTIME_COARSE)

    def covers_metadata(self, status: os.stat_result) -> bool:
        """Return whether the ctime will show the next change of an entry's attributes, or of a directory's names."""
        is_past = has_changed_before(status, self._pass_started_at_ns)
        return self.is_supported and status.st_dev == self._device and is_past

    def covers_content(self, fd: int, status: os.stat_result) -> bool:
        """Return whether the ctime will show the next write. Call this after `stat`, and before reading the file."""
        return self.covers_metadata(status) and (self._is_idle(fd, status) or has_no_writer(fd))

    def _is_idle(self, fd: int, status: os.stat_result) -> bool:
        if status.st_ctime_ns >= self._idle_before_ns or not self._are_mappings_protected:
            return False
        return status.st_ino not in self._direct_io_inodes and wait_for_buffered_writes(fd, status)

    @cached_property
    def _has_ordinary_writeback(self) -> bool:
        with suppress(OSError):
            return _OTHER_WRITEBACK.isdisjoint(self._ext4_options.read_text(encoding="latin-1").split())
        return False

    @cached_property
    def _are_mappings_protected(self) -> bool:
        with suppress(OSError):
            if self._has_ordinary_writeback:
                sync_filesystem(self._top)
                return True
        return False

    @cached_property
    def _direct_io_inodes(self) -> set[int]:
        return list_direct_io_inodes()


def list_direct_io_inodes() -> set[int]:
    """Return the inode numbers of all files that are open with O_DIRECT, on any file system."""
    inodes = set()
    for path in glob.iglob("/proc/[0-9]*/fdinfo/*"):
        with suppress(OSError), open(path, "rb", buffering=0) as file:
            fields = dict(re.findall(rb"(?m)^(flags|ino):\t(\d+)", file.read(128)))
            if int(fields.get(b"flags", b"0"), 8) & os.O_DIRECT:  # `ino` needs Linux 5.14
                inodes.add(int(fields.get(b"ino") or os.stat(path.replace("fdinfo", "fd")).st_ino))
    return inodes


def wait_for_buffered_writes(fd: int, status: os.stat_result) -> bool:
    """Wait for the writes in flight to a file on ext4. Return False if the file is written back in an unusual way."""
    try:
        flags = int.from_bytes(fcntl.ioctl(fd, _GET_FLAGS, bytes(8))[:4], sys.byteorder)
        if flags & (_JOURNAL_DATA | _DAX):
            return False
        os.lseek(fd, status.st_size, os.SEEK_DATA)
    except OSError as error:
        return error.errno == errno.ENXIO  # the expected result at the end of the file
    return False


def has_no_writer(fd: int) -> bool:
    """Take a lease and release it immediately. In between, an `open` for writing waits, or fails with O_NONBLOCK."""
    try:
        fcntl.fcntl(fd, fcntl.F_SETSIG, signal.SIGURG)  # such an `open` would otherwise kill this process with SIGIO
        fcntl.fcntl(fd, fcntl.F_SETLEASE, fcntl.F_RDLCK)
        fcntl.fcntl(fd, fcntl.F_SETLEASE, fcntl.F_UNLCK)
    except OSError:
        return False
    return True
