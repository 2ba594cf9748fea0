"""Copy and verify a directory tree, then move the copy into a directory that tasks can write to."""

from __future__ import annotations

import asyncio
import hashlib
import os
import shutil
import stat
from collections.abc import Iterator
from contextlib import aclosing, contextmanager
from itertools import zip_longest
from pathlib import Path, PurePosixPath

from cloudless.adapters.host.durable_files import sync_directory, sync_filesystem
from cloudless.adapters.host.safe_paths import open_beneath
from cloudless.adapters.host.tar_stream import pack, unpack
from cloudless.errors import TemporaryError


async def copy_verified(source: Path, copy: Path) -> None:
    """Copy a directory tree and verify that the copy is identical to the original. The copy is synced to disk. Raises
    TemporaryError or OSError.
    """
    await asyncio.to_thread(copy.mkdir)
    async with aclosing(pack(source)) as archive:
        await unpack(copy, archive)
    await asyncio.to_thread(sync_filesystem, copy)
    if difference := await asyncio.to_thread(find_difference, source, copy):
        raise TemporaryError(f"cannot copy the directory: the copy of path {difference} does not match the original")


def find_difference(source: Path, copy: Path) -> str:
    """Compare two directory trees and return the first path that differs. Type, mode, owner and content are compared.
    Return "" if the trees are equal.
    """
    for original, copied in zip_longest(_describe_tree(source), _describe_tree(copy)):
        if original != copied:
            return str((original or copied)[0])
    return ""


def is_empty(top: Path, path: str) -> bool:
    """Return whether a destination directory is empty or does not exist. `path` is relative to `top`. Raises
    PermanentError if it escapes `top`.
    """
    try:
        with open_beneath(top, path) as resolved, os.scandir(_path_of(resolved.handle)) as entries:
            return next(entries, None) is None
    except FileNotFoundError:
        return True
    except (PermissionError, NotADirectoryError):
        return False


def install(tree: Path, top: Path, path: str) -> None:
    """Move the contents of the directory `tree` into a destination directory. The destination `path` is relative to
    `top`. Entries that already exist are skipped. Raises PermanentError or OSError.

    A missing destination appears atomically. An existing destination keeps its inode, because other containers may
    have it mounted. After a crash it may have only some of the entries; installing another copy adds the rest.
    """
    relative = PurePosixPath(path)
    if not relative.name:
        top = top.resolve()  # a protected volume is a symlink into the pool
    parent_top, name = (top, relative.name) if relative.name else (top.parent, top.name)
    with _open_directory(parent_top, str(relative.parent)) as parent:
        if not os.path.lexists(parent / name):
            tree.rename(parent / name)
            sync_directory(parent)
            return
    with _open_directory(top, path) as destination:
        status = tree.stat()
        for entry in os.listdir(tree):
            if not os.path.lexists(destination / entry):
                (tree / entry).rename(destination / entry)
        if os.geteuid() == 0:
            os.chown(destination, status.st_uid, status.st_gid)
        if destination.stat().st_uid == os.geteuid() or os.geteuid() == 0:
            destination.chmod(stat.S_IMODE(status.st_mode))
        sync_directory(destination)


def clear(top: Path, path: str = ".") -> None:
    """Delete the contents of a directory. `path` is relative to `top`. Raises PermanentError or OSError."""
    with _open_directory(top, path) as directory:
        for entry in directory.iterdir():
            if entry.is_dir() and not entry.is_symlink():
                shutil.rmtree(entry)
            else:
                entry.unlink()


def is_other_filesystem(top: Path, path: str, directory: Path) -> bool:
    """Return whether a destination path is on a different file system than `directory`. `path` is relative to `top`.
    The result is False if the path does not exist.
    """
    try:
        with open_beneath(top, path) as resolved:
            return os.fstat(resolved.handle).st_dev != directory.stat().st_dev
    except FileNotFoundError:
        return False


@contextmanager
def _open_directory(top: Path, path: str) -> Iterator[Path]:
    """Open a directory inside the base directory `top`, and yield a `/proc/self/fd/N` path that refers to the open
    directory. Tasks cannot redirect this path with a symlink. A missing directory is created.
    """
    with open_beneath(top, path, "directory") as resolved:
        yield _path_of(resolved.handle)


def _path_of(handle: int) -> Path:
    return Path(f"/proc/self/fd/{handle}")


def _describe_tree(top: Path) -> Iterator[tuple[object, ...]]:
    """Yield a description of every file in a directory tree, in a deterministic order. Sockets are skipped because tar
    does not copy them.
    """
    pending = [Path()]
    while pending:
        relative = pending.pop()
        path = top / relative
        status = path.lstat() if relative.parts else path.stat()
        content: object = status.st_rdev
        if stat.S_ISSOCK(status.st_mode):
            continue
        if stat.S_ISDIR(status.st_mode):
            pending.extend(relative / name for name in sorted(os.listdir(path)))
        elif stat.S_ISLNK(status.st_mode):
            content = path.readlink()
        elif stat.S_ISREG(status.st_mode):
            with path.open("rb") as file:
                content = hashlib.file_digest(file, "sha256").digest()
        yield relative, status.st_mode, status.st_uid, status.st_gid, content
