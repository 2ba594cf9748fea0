"""Write files atomically and durably. After a crash, a file has either its old or its new content."""

from __future__ import annotations

import errno
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import BinaryIO

_AT_FDCWD, _RENAME_EXCHANGE = -100, 2


def write_durably(path: Path, content: str | bytes) -> None:
    """Atomically replace `path` with `content` and sync it to disk.

    The file gets mode 0600, and strings are encoded as UTF-8. Raises OSError.
    """
    with atomic_writer(path) as file:
        file.write(content.encode() if isinstance(content, str) else content)


@contextmanager
def atomic_writer(path: Path, *, sync: bool = True) -> Iterator[BinaryIO]:
    """Open a temporary file that atomically replaces `path` when the `with` block exits. The file has mode 0600.

    The file is synced and renamed, and then its directory is synced. Without `sync`, the content survives a crash of
    the process, but not of the host. If the block raises an exception, `path` is unchanged.
    """
    temporary = path.with_name(f".{path.name}.{os.getpid()}.tmp")
    temporary.unlink(missing_ok=True)  # a crash may have left a file with a different mode
    try:
        handle = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
        with os.fdopen(handle, "wb") as file:
            yield file
            if sync:
                file.flush()
                os.fsync(file.fileno())
        temporary.replace(path)
    except BaseException:
        temporary.unlink(missing_ok=True)
        raise
    if sync:
        sync_directory(path.parent)


def remove_durably(path: Path) -> None:
    """Remove `path` if it exists, and sync its directory to disk."""
    path.unlink(missing_ok=True)
    sync_directory(path.parent)


def exchange_durably(first: Path, second: Path) -> None:
    """Atomically swap two entries of one directory, and sync the directory to disk. Raises OSError."""
    import ctypes

    libc = ctypes.CDLL(None, use_errno=True)
    if not hasattr(libc, "renameat2"):
        raise OSError(errno.ENOSYS, "the C library does not support renameat2")
    if libc.renameat2(_AT_FDCWD, os.fsencode(first), _AT_FDCWD, os.fsencode(second), _RENAME_EXCHANGE) != 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number), str(second))
    sync_directory(second.parent)


def sync_filesystem(path: Path) -> None:
    """Flush all pending writes on the file system of the directory `path`. Raises OSError if a write failed."""
    import ctypes

    libc = ctypes.CDLL(None, use_errno=True)
    directory = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        if libc.syncfs(directory) != 0:
            number = ctypes.get_errno()
            raise OSError(number, os.strerror(number), str(path))
    finally:
        os.close(directory)


def sync_directory(path: Path) -> None:
    """Sync the entries of a directory to disk."""
    directory = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        os.fsync(directory)
    finally:
        os.close(directory)
