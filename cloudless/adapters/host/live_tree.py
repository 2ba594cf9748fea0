"""Look at and change the files of a volume while tasks may use it.

No link is followed, and what has changed since it was looked at is left alone. All that is to be written is first made
beside the volume, so a full disk changes nothing, and then renamed into it. A file that a task has mounted alone must
stay the same file: it is written over, and a copy stays beside the volume until that is done.
"""

from __future__ import annotations

import errno
import hashlib
import os
import shutil
import stat
from collections.abc import Collection, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import BinaryIO

from cloudless.adapters.host.durable import remove_durably, sync_filesystem, write_durably
from cloudless.adapters.host.trees import ReadContent, limit_mode, make_entry, staging
from cloudless.core.artifacts.index import Entry, EntryKind, Index
from cloudless.core.volumes.databases import SQLITE_HEADER
from cloudless.core.volumes.folder_plan import Disk, FolderPlan, Versions, list_paths

CHUNK_BYTES = 1 << 20
_DIRECTORY = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC
_FILE = os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC
_TASKS_DOING = frozenset(
    (errno.ENOENT, errno.ENOTDIR, errno.ELOOP, errno.ENOTEMPTY, errno.EEXIST, errno.EISDIR, errno.ENXIO)
) | {errno.EACCES, errno.EPERM}
"""What a task can cause by its own files; the last two where the agent is not root."""

Stamp = tuple[int, ...]


class LiveTree:
    """The directory `top`: `observe` it, then `carry_out` what was planned. Both raise OSError."""

    def __init__(self, top: Path) -> None:
        self._top = top
        self._stamps: dict[str, Stamp] = {}
        self._content = top.with_name("rewriting.content")
        self._path = top.with_name("rewriting.path")

    def has(self, path: str) -> bool:
        found = None
        with _unless_in_the_way(), self._above(path) as (above, name):
            found = os.lstat(name, dir_fd=above)
        return found is not None

    def is_sqlite(self, path: str) -> bool:
        """Return whether the path is a regular file that starts with the SQLite header."""
        header = b""
        with _unless_in_the_way(), self._above(path) as (above, name), _open_file(above, name, "rb") as file:
            header = file.read(len(SQLITE_HEADER))
        return header == SQLITE_HEADER

    def observe(self, changed: Versions, new: Index) -> Disk:
        """Return what is at the paths that have changed; only files of a size that a version has are read."""
        self._finish_rewriting()
        wanted = {entry.path: entry for entry in new}
        entries: dict[str, Entry] = {}
        crowded: set[str] = set()
        for path in list_paths(changed):
            sizes = {one.size_bytes for one in (*changed.get(path, ()), wanted.get(path)) if one is not None}
            with _unless_in_the_way(), self._above(path) as (above, name):
                found = os.lstat(name, dir_fd=above)
                self._stamps[path] = _stamp(found)
                entries[path] = _read_entry(path, found, above, sizes)
                stays = path in wanted and wanted[path].kind is EntryKind.DIRECTORY
                if stat.S_ISDIR(found.st_mode) and not stays:
                    crowded.update(path for inner in _list(above, name) if f"{path}/{inner}" not in changed)
        return Disk(entries, crowded)

    def carry_out(self, plan: FolderPlan, read: ReadContent, mounted: Collection[str]) -> list[str]:
        """Do what a plan says; `mounted` are paths that tasks see alone. Return those that a task has changed since."""
        undone = {*plan.removals, *(entry.path for entry in plan.writes)}
        with staging(self._top) as place:
            for number, entry in enumerate(plan.writes):
                make_entry(entry, read, place / str(number))
            sync_filesystem(place)
            for path in plan.removals:
                with _unless_in_the_way(), self._unchanged(path) as (above, name, found):
                    (os.rmdir if found and stat.S_ISDIR(found.st_mode) else os.unlink)(name, dir_fd=above)
                    del self._stamps[path]
                    undone.discard(path)
            for number, entry in enumerate(plan.writes):
                with _unless_in_the_way():
                    self._write(entry, place / str(number), in_place=entry.path in mounted)
                    undone.discard(entry.path)
            for entry in plan.settings:
                with _unless_in_the_way():
                    self._set(entry)
            sync_filesystem(place)
        return sorted(undone)

    def _write(self, entry: Entry, made: Path, *, in_place: bool) -> None:
        with self._unchanged(entry.path) as (above, name, found):
            if not (in_place and found and stat.S_ISREG(found.st_mode)):
                os.rename(made, name, dst_dir_fd=above)
                return
            with _open_file(above, name, "r+b") as file:
                made.rename(self._content)
                write_durably(self._path, os.fsencode(entry.path))
                self._rewrite(file)
                _set_owner_and_mode(file.fileno(), entry)

    def _rewrite(self, file: BinaryIO) -> None:
        """Give a file the content that is kept beside the volume. Until that is done it has a beginning of it."""
        file.seek(0)
        file.truncate()
        with self._content.open("rb") as content:
            shutil.copyfileobj(content, file)
        file.flush()
        os.fsync(file.fileno())
        remove_durably(self._path)
        self._content.unlink()

    def _finish_rewriting(self) -> None:
        if not self._path.exists():
            return
        with (
            _unless_in_the_way(),
            self._above(os.fsdecode(self._path.read_bytes())) as (above, name),
            _open_file(above, name, "r+b") as file,
            self._content.open("rb") as content,
        ):
            if all(chunk == content.read(len(chunk)) for chunk in iter(lambda: file.read(CHUNK_BYTES), b"")):
                self._rewrite(file)
        remove_durably(self._path)
        self._content.unlink(missing_ok=True)

    def _set(self, entry: Entry) -> None:
        with self._unchanged(entry.path) as (above, name, _):
            if entry.kind is EntryKind.LINK:
                os.chown(name, entry.user, entry.group, dir_fd=above, follow_symlinks=False)
                return
            handle = os.open(name, os.O_RDONLY | _FILE, dir_fd=above)
            try:
                _set_owner_and_mode(handle, entry)
            finally:
                os.close(handle)

    @contextmanager
    def _unchanged(self, path: str) -> Iterator[tuple[int, str, os.stat_result | None]]:
        """Give what `_above` does, and what is there. Raises FileExistsError if that is not what was observed."""
        with self._above(path) as (above, name):
            found = None
            with suppress(FileNotFoundError):
                found = os.lstat(name, dir_fd=above)
            if (_stamp(found) if found else None) != self._stamps.get(path):
                raise FileExistsError(errno.EEXIST, "a task has changed it", path)
            yield above, name, found

    @contextmanager
    def _above(self, path: str) -> Iterator[tuple[int, str]]:
        """Give the directory that a path is in, reached through directories only, and its name there."""
        *directories, name = path.split("/")
        handle = os.open(self._top, _DIRECTORY)
        try:
            for directory in directories:
                handle, outer = os.open(directory, _DIRECTORY, dir_fd=handle), handle
                os.close(outer)
            yield handle, name
        finally:
            os.close(handle)


@contextmanager
def _unless_in_the_way() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        if error.errno not in _TASKS_DOING:
            raise


@contextmanager
def _open_file(above: int, name: str, mode: str) -> Iterator[BinaryIO]:
    """Give a regular file, and never open anything else: a task may have made a device."""
    handle = os.open(name, os.O_PATH | _FILE, dir_fd=above)
    try:
        if not stat.S_ISREG(os.fstat(handle).st_mode):
            raise FileExistsError(errno.EEXIST, "it is no file", name)
        path = Path(f"/proc/self/fd/{handle}")
        with path.open("rb") if mode == "rb" else path.open("r+b") as file:
            yield file
    finally:
        os.close(handle)


def _read_entry(path: str, found: os.stat_result, above: int, sizes: Collection[int]) -> Entry:
    name, kind, sha256, target = path.rpartition("/")[2], EntryKind.FILE, "", ""
    if stat.S_ISDIR(found.st_mode):
        kind = EntryKind.DIRECTORY
    elif stat.S_ISLNK(found.st_mode):
        kind, target = EntryKind.LINK, os.readlink(name, dir_fd=above)
    elif found.st_size in sizes:
        with _unless_in_the_way(), _open_file(above, name, "rb") as file:
            checksum = hashlib.sha256()
            while chunk := file.read(CHUNK_BYTES):
                checksum.update(chunk)
            sha256 = checksum.hexdigest()
    return Entry(
        path=path,
        kind=kind,
        mode=limit_mode(found.st_mode, is_directory=kind is EntryKind.DIRECTORY),
        user=found.st_uid,
        group=found.st_gid,
        sha256=sha256,
        size_bytes=found.st_size if sha256 else 0,
        target=target,
    )


def _list(above: int, name: str) -> list[str]:
    handle = os.open(name, _DIRECTORY, dir_fd=above)
    try:
        return os.listdir(handle)
    finally:
        os.close(handle)


def _set_owner_and_mode(handle: int, entry: Entry) -> None:
    if os.geteuid() == 0:
        os.fchown(handle, entry.user, entry.group)
    os.fchmod(handle, entry.mode)


def _stamp(found: os.stat_result) -> Stamp:
    """Return what tells that something is another, or was written to; a directory changes with what is in it."""
    return (found.st_ino,) if stat.S_ISDIR(found.st_mode) else (found.st_ino, found.st_size, found.st_mtime_ns)
