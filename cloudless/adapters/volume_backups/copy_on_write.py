"""Create reflinks and Btrfs snapshots. The ioctls are called directly, so a node needs no file system tools."""

from __future__ import annotations

import errno
import fcntl
import os
import struct
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

_FICLONE = 0x40049409
_BTRFS_SNAP_CREATE, _BTRFS_SNAP_DESTROY = 0x50009401, 0x5000940F
_BTRFS_ARGUMENTS = struct.Struct("q4088s")
_SUBVOLUME_INODE = 256
_GET_FLAGS, _SET_FLAGS, _NO_COW = 0x80086601, 0x40086602, 0x800000
_FLAGS = struct.Struct("L")


def try_clone(source_fd: int, copy_fd: int) -> bool:
    try:
        _clone(source_fd, copy_fd)
    except OSError:
        return False
    return True


def _clone(source_fd: int, copy_fd: int) -> None:
    try:
        fcntl.ioctl(copy_fd, _FICLONE, source_fd)
    except OSError as error:
        if error.errno != errno.EINVAL:
            raise
        # On Btrfs, both files must have the same `chattr +C` setting, which is common for databases.
        source, copy = (
            _FLAGS.unpack(fcntl.ioctl(fd, _GET_FLAGS, bytes(_FLAGS.size)))[0] for fd in (source_fd, copy_fd)
        )
        fcntl.ioctl(copy_fd, _SET_FLAGS, _FLAGS.pack(copy & ~_NO_COW | source & _NO_COW))
        fcntl.ioctl(copy_fd, _FICLONE, source_fd)


def supports_reflinks(directory: Path) -> bool:
    with tempfile.TemporaryFile(dir=directory) as source, tempfile.TemporaryFile(dir=directory) as copy:
        return try_clone(source.fileno(), copy.fileno())


def try_snapshot(snapshot: Path) -> Path | None:
    """Create `snapshot` from the Btrfs subvolume that contains it, and return that subvolume.

    Return None if that is impossible, for example on another file system or if the subvolume has an active swap file.
    """
    directory = snapshot.parent.resolve()
    identity = directory.stat().st_dev, _SUBVOLUME_INODE
    if os.geteuid() != 0:  # other users cannot delete a snapshot
        return None
    for subvolume in (directory, *directory.parents):
        status = subvolume.stat()
        if (status.st_dev, status.st_ino) == identity:
            try:
                with _open_directory(subvolume) as subvolume_fd:
                    _call_btrfs(_BTRFS_SNAP_CREATE, snapshot, subvolume_fd)
            except OSError:
                return None
            return subvolume
    return None


def delete_snapshot(snapshot: Path) -> None:
    if snapshot.exists():
        _call_btrfs(_BTRFS_SNAP_DESTROY, snapshot, 0)


def _call_btrfs(request: int, snapshot: Path, subvolume_fd: int) -> None:
    with _open_directory(snapshot.parent) as parent_fd:
        fcntl.ioctl(parent_fd, request, bytearray(_BTRFS_ARGUMENTS.pack(subvolume_fd, os.fsencode(snapshot.name))))


@contextmanager
def _open_directory(path: Path) -> Iterator[int]:
    handle = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    try:
        yield handle
    finally:
        os.close(handle)
