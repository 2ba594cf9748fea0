"""Define the layout of a coordinator's data directory and lock the directory for exclusive use.

    <path>/lock               locked with flock while the owner runs; contains the owner's PID and host
    <path>/member.json        the membership marker, kept outside etcd's own directory
    <path>/progress.json      the last known log positions of this member and the other members
    <path>/coordinators.json  the last known addresses of all coordinators
    <path>/founders.json      the agreed initial members, if they were discovered through DNS
    <path>/etcd.pid           identifies the running etcd, so it can be adopted if the coordinator is killed
    <path>/etcd.environment   exists while etcd depends on variables that are only valid while its coordinator runs
    <path>/etcd.log           etcd's output; older output is in etcd.log.1
    <path>/disk.reserve       an empty file whose blocks let etcd start on a full disk
    <path>/etcd/              etcd's write-ahead log and database

The coordinator holds the lock, and etcd never inherits it. Otherwise an orphaned etcd would prevent the next
coordinator from starting.
"""

from __future__ import annotations

import fcntl
import json
import os
import socket
from contextlib import suppress
from pathlib import Path

from cloudless.errors import DataDirLocked, HostNotReady


class DataDir:
    """A coordinator's data directory. The directory is created with mode 0700 if it does not exist."""

    def __init__(self, path: str | os.PathLike[str]) -> None:
        self.path = Path(path).resolve()
        try:
            self.path.mkdir(mode=0o700, parents=True, exist_ok=True)
        except OSError as error:
            raise HostNotReady(
                f"cannot use the data directory {self.path}: {error.strerror}",
                hint="set CLOUDLESS_DATA_DIR to a directory that this user can write to",
            ) from error
        self.etcd_dir = self.path / "etcd"
        self.database = self.etcd_dir / "member" / "snap" / "db"
        self.reserve = self.path / "disk.reserve"
        self.log_file = self.path / "etcd.log"
        self.pidfile = self.path / "etcd.pid"
        self.marker = self.path / "member.json"
        self.progress = self.path / "progress.json"
        self.coordinators = self.path / "coordinators.json"
        self.initial_members = self.path / "founders.json"
        self.environment_marker = self.path / "etcd.environment"
        self.lock_file = self.path / "lock"
        self._lock_handle: int | None = None

    def lock(self) -> None:
        """Lock the data directory until this process exits. Raises DataDirLocked if another process holds the lock."""
        if self._lock_handle is not None:
            return
        handle = os.open(self.lock_file, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        try:
            fcntl.flock(handle, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError as error:
            owner = _describe_owner(os.pread(handle, 4096, 0))
            os.close(handle)
            raise DataDirLocked(
                f"data directory {self.path} is locked by another process: {owner}",
                hint="stop that process, or set CLOUDLESS_DATA_DIR to a different directory",
            ) from error
        owner_record = json.dumps({"pid": os.getpid(), "host": socket.gethostname()}).encode()
        with suppress(OSError):  # The content is only informational, and the disk may be full.
            os.ftruncate(handle, os.pwrite(handle, owner_record, 0))
        self._lock_handle = handle

    def unlock(self) -> None:
        """Release the lock on the data directory. The lock is also released when the process exits."""
        if self._lock_handle is not None:
            os.close(self._lock_handle)
            self._lock_handle = None

    def has_wal(self) -> bool:
        """Return whether the data directory contains an etcd write-ahead log. If it does, the member has run before."""
        return any((self.etcd_dir / "member" / "wal").glob("*.wal"))


def _describe_owner(content: bytes) -> str:
    try:
        owner = json.loads(content)
        return f"pid {owner['pid']} on {owner['host']}"
    except (ValueError, KeyError, TypeError):
        # The owner holds the lock but has not written its PID and host yet.
        return "another process"
