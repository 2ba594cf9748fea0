"""Create and delete Btrfs subvolumes and snapshots through ioctls. The functions block and raise OSError."""

from __future__ import annotations

import ctypes
import errno
import os
import stat
import struct
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

_SUBVOL_CREATE, _SNAP_DESTROY, _SNAP_CREATE_V2 = 0x5000940E, 0x5000940F, 0x50009417
_ARGUMENTS, _ARGUMENTS_V2 = struct.Struct("8x4088s"), struct.Struct("q8xQ32x4040s")
_GET_SUBVOL_ROOTREF, _ROOTREF_ARGUMENTS = 0xD000943D, struct.Struct("4088xB7x")
_GET_SUBVOL_INFO, _INFO_ARGUMENTS = 0x81F8943C, struct.Struct("280xQ8x16s16s16xQQ144x")
_SET_RECEIVED_SUBVOL, _RECEIVED_ARGUMENTS = 0xC0C89425, struct.Struct("16s184x")
_READ_ONLY = 2
_LIBC = ctypes.CDLL(None, use_errno=True)
_SUBVOLUME_INODE = 256


class SubvolumeInfo(NamedTuple):
    """The numbers identify transactions of the file system, and never decrease."""

    generation: int
    """The last committed transaction that has modified the subvolume or taken a snapshot of it."""
    uuid: bytes
    parent_uuid: bytes
    changed_in: int
    """The last transaction that has updated an inode, even if it is not committed yet."""
    created_in: int


def read_info(subvolume: Path) -> SubvolumeInfo:
    result = call_ioctl(subvolume, _GET_SUBVOL_INFO, bytes(_INFO_ARGUMENTS.size))
    return SubvolumeInfo(*_INFO_ARGUMENTS.unpack(result))


def has_changed_since(subvolume: Path, snapshot: Path) -> bool:
    """Return whether a subvolume may differ from its snapshot. Writes are certain to count only after a sync."""
    current, captured = read_info(subvolume), read_info(snapshot)
    return captured.parent_uuid != current.uuid or max(current.generation, current.changed_in) > captured.created_in


def is_subvolume(path: Path) -> bool:
    """Return whether a path on Btrfs is a subvolume. A symlink is not followed."""
    try:
        status = path.lstat()
    except FileNotFoundError:
        return False
    return stat.S_ISDIR(status.st_mode) and status.st_ino == _SUBVOLUME_INODE


def has_nested_subvolumes(subvolume: Path) -> bool:
    """Return whether a subvolume contains other subvolumes, which appear as empty directories in its snapshots."""
    try:
        result = call_ioctl(subvolume, _GET_SUBVOL_ROOTREF, bytes(_ROOTREF_ARGUMENTS.size))
    except OSError as error:
        if error.errno not in (errno.EOVERFLOW, errno.ENOTTY):  # too many results, or a kernel before Linux 4.18
            raise
        return any(_find_nested_subvolumes(subvolume))
    return bool(_ROOTREF_ARGUMENTS.unpack(result)[0])


def create_subvolume(path: Path) -> None:
    call_ioctl(path.parent, _SUBVOL_CREATE, _ARGUMENTS.pack(os.fsencode(path.name)))


def create_snapshot(source: Path, target: Path, *, read_only: bool) -> None:
    """Take a snapshot of a subvolume. The snapshot is on disk when the function returns."""
    with _open_directory(source) as source_fd:
        arguments = _ARGUMENTS_V2.pack(source_fd, _READ_ONLY if read_only else 0, os.fsencode(target.name))
        call_ioctl(target.parent, _SNAP_CREATE_V2, arguments)


def create_received_alias(snapshot: Path, alias: Path) -> None:
    """Create a subvolume that Btrfs treats as a received copy of a read-only snapshot. Nothing may write to it."""
    uuid = read_info(snapshot).uuid
    create_snapshot(snapshot, alias, read_only=False)  # Btrfs rejects the next call for a read-only subvolume
    call_ioctl(alias, _SET_RECEIVED_SUBVOL, _RECEIVED_ARGUMENTS.pack(uuid))


def clone_recursively(source: Path, target: Path) -> None:
    """Take writable snapshots of a subvolume and its nested subvolumes. Nothing may write to the source."""
    create_snapshot(source, target, read_only=False)
    if has_nested_subvolumes(source):
        for nested in _find_nested_subvolumes(source):
            placeholder = target / nested.relative_to(source)
            placeholder.rmdir()
            clone_recursively(nested, placeholder)


def delete_subvolume(path: Path) -> None:
    """Delete a subvolume if it exists. Btrfs frees the space later, in the background."""
    try:
        call_ioctl(path.parent, _SNAP_DESTROY, _ARGUMENTS.pack(os.fsencode(path.name)))
    except OSError as error:
        if error.errno == errno.ENOTEMPTY:  # a task has created a nested subvolume
            for nested in _find_nested_subvolumes(path):
                delete_subvolume(nested)
            call_ioctl(path.parent, _SNAP_DESTROY, _ARGUMENTS.pack(os.fsencode(path.name)))
        elif error.errno != errno.ENOENT:
            raise


def call_ioctl(directory: Path, request: int, arguments: bytes) -> bytes:
    """Call an ioctl on a directory, and return the arguments as the kernel has updated them."""
    buffer = bytearray(arguments)
    with _open_directory(directory) as fd:
        # `fcntl.ioctl` may hold the GIL if the buffer is this large, and a snapshot can take seconds.
        pointer = (ctypes.c_char * len(buffer)).from_buffer(buffer)
        if _LIBC.ioctl(fd, ctypes.c_ulong(request), pointer) < 0:
            number = ctypes.get_errno()
            raise OSError(number, os.strerror(number), str(directory))
    return bytes(buffer)


def _find_nested_subvolumes(subvolume: Path) -> Iterator[Path]:
    """Yield the subvolumes whose parent is `subvolume`. This reads all of its directories."""
    pending = [subvolume]
    while pending:
        with os.scandir(pending.pop()) as entries:
            directories = [Path(entry) for entry in entries if entry.is_dir(follow_symlinks=False)]
        for directory in directories:
            if is_subvolume(directory):
                yield directory
            else:
                pending.append(directory)


@contextmanager
def _open_directory(path: Path) -> Iterator[int]:
    fd = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    try:
        yield fd
    finally:
        os.close(fd)
