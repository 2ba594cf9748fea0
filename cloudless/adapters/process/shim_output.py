"""Copy the output of a task's command to its log files. This module is part of the shim.

It runs before `shim`, in the same scope and with the same import restrictions. Output that cannot be written is
dropped, so a full disk never blocks the command.
"""

from __future__ import annotations

import os
import time

CHUNK_BYTES = 65536
INDEX_ENTRY_BYTES = 16
INDEX_INTERVAL_S = 0.1
UNTHROTTLED_ENTRIES_MAX = 65_536


def write_all(handle: int, data: bytes) -> None:
    while data:
        data = data[os.write(handle, data) :]


def write_at(handle: int, data: bytes, offset: int) -> int:
    try:
        return os.pwrite(handle, data, offset)
    except OSError:
        return 0


def rename(path: str, new: str) -> None:
    try:
        os.rename(path, new)
    except OSError:
        return


class LogFile:
    """Write one output stream of a command to a log file, keeping one rotated file.

    The time index (`.times`) next to the log has 16-byte entries. Each entry holds a Unix timestamp in milliseconds and
    the size of the log at that time.
    """

    def __init__(self, path: str, bytes_max: int) -> None:
        self.path = path
        self.bytes_max = bytes_max
        self.handle = -1
        self.size = 0
        self.open()

    def open(self) -> None:
        try:
            self.handle = os.open(self.path, os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC, 0o600)
            self.size = os.fstat(self.handle).st_size
        except OSError:
            self.handle = -1
        self.index_entries = 0
        self.indexed_at_s = -INDEX_INTERVAL_S
        self.indexed_size = -INDEX_ENTRY_BYTES

    def append_index_entry(self) -> None:
        """Record the timestamp of the current log offset in the log's index. At most ten entries are written per
        second.

        Once the index exceeds one megabyte, it grows no faster than the log. Output without an entry gets the timestamp
        of the preceding output.
        """
        now_s = time.monotonic()
        too_little_output = (
            self.size - self.indexed_size < INDEX_ENTRY_BYTES and self.index_entries > UNTHROTTLED_ENTRIES_MAX
        )
        if now_s - self.indexed_at_s < INDEX_INTERVAL_S or too_little_output:
            return
        self.indexed_at_s = now_s
        self.indexed_size = self.size
        record = (time.time_ns() // 1_000_000).to_bytes(8, "big") + self.size.to_bytes(8, "big")
        truncate_flag = 0 if self.index_entries else os.O_TRUNC
        try:
            file = os.open(self.path + ".times", os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC | truncate_flag, 0o600)
        except OSError:
            return
        # An entry that was partially written to a full disk is overwritten by the next entry.
        self.index_entries += write_at(file, record, self.index_entries * INDEX_ENTRY_BYTES) == INDEX_ENTRY_BYTES
        os.close(file)

    def close(self) -> None:
        handle, self.handle = self.handle, -1
        if handle >= 0:
            os.close(handle)

    def write(self, data: bytes) -> None:
        if self.size and self.size + len(data) > self.bytes_max:
            self.rotate()
        if self.handle < 0:
            self.open()
        self.append_index_entry()
        try:
            write_all(self.handle, data)
            self.size += len(data)
        except OSError:
            # The disk is full. The output is lost, but the command keeps running.
            pass

    def rotate(self) -> None:
        try:
            os.rename(self.path, self.path + ".1")
        except OSError:
            return
        full = self.handle
        self.open()  # reopen first: each step is slow on a busy disk, and followers find no file until then
        os.close(full)
        rename(self.path + ".times", self.path + ".1.times")


class Output(LogFile):
    """A log file that is filled from a pipe."""

    def __init__(self, pipe: int, write_end: int, path: str, bytes_max: int) -> None:
        self.pipe = pipe
        self.write_end = write_end
        os.set_blocking(pipe, False)
        super().__init__(path, bytes_max)

    def copy(self) -> bool:
        """Copy one chunk of output to the log. Return False if no output is available."""
        try:
            data = os.read(self.pipe, CHUNK_BYTES)
        except BlockingIOError:
            return False
        except OSError:
            data = b""
        if not data:
            os.close(self.pipe)
            self.pipe = -1
            return False
        self.write(data)
        return True
