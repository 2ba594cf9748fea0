"""Search a directory tree for database files.

Tasks control the contents of the tree, so the search follows no symlink, opens only regular files and is bounded.
"""

from __future__ import annotations

import os
import re
import stat
from collections import deque
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from itertools import islice
from pathlib import Path, PurePath, PurePosixPath

from cloudless.core.artifacts.image_layout import parse_major_version
from cloudless.core.volumes.database_detection import (
    MARKER_SIGNATURES,
    POSTGRESQL,
    SERVER_MARKERS,
    SQLITE,
    SQLITE_HEADER,
)

DEPTH_MAX = 4
DIRECTORIES_MAX = 200
ENTRIES_MAX = 200
"""The number of entries listed per directory. Marker files are looked up by name, so this limit does not hide them."""

_START_BYTES = 512
_POSTGRESQL_DIRECTORY = re.compile(r"base|global|log|pg_\w+")
_DIRECTORY = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC


@dataclass(frozen=True, slots=True)
class Database:
    """A database that was found in a directory tree.

    `path` is relative to the searched directory. It is the data directory of a database server or an SQLite file.
    `version` is the major version of PostgreSQL data, or "".
    """

    kind: str
    path: PurePosixPath
    version: str = ""


def find_databases(
    top: Path,
    on_error: Callable[[OSError], None] = lambda error: None,
    *,
    markers: Mapping[str, str] = SERVER_MARKERS,
    with_sqlite: bool = True,
) -> Iterator[Database]:
    """Search the directory `top` for databases in breadth-first order. Unreadable directories are reported to
    `on_error`.
    """
    pending = deque([PurePosixPath()])
    for _ in range(DIRECTORIES_MAX):
        if not pending:
            return
        path = pending.popleft()
        try:
            databases, subdirectories = _inspect(top, path, markers, with_sqlite)
        except OSError as error:
            on_error(error)
            continue
        if len(path.parts) < DEPTH_MAX:
            pending.extend(subdirectories)
        yield from databases


def _inspect(
    top: Path, path: PurePosixPath, markers: Mapping[str, str], with_sqlite: bool
) -> tuple[list[Database], list[PurePosixPath]]:
    """Scan one directory for database files. Return the databases and the subdirectories to scan next."""
    directory = open_directory(top, path)
    try:
        marker = next((marker for marker in markers if has_marker(directory, marker)), None)
        if marker is not None and markers[marker] != POSTGRESQL:
            return [Database(markers[marker], path)], []
        with os.scandir(directory) as listing:
            entries = sorted(islice(listing, ENTRIES_MAX), key=lambda entry: entry.name)
        subdirectories = [path / entry.name for entry in entries if entry.is_dir(follow_symlinks=False)]
        if marker is not None:  # An upgrade can leave a later version in a subdirectory.
            others = [other for other in subdirectories if not _POSTGRESQL_DIRECTORY.fullmatch(other.name)]
            return [Database(POSTGRESQL, path, _read_version(directory, marker))], others
        files = [entry.name for entry in entries if with_sqlite and entry.is_file(follow_symlinks=False)]
        databases = [Database(SQLITE, path / name) for name in files if is_sqlite(directory, name)]
        return databases, subdirectories
    finally:
        os.close(directory)


def open_directory(top: Path, path: PurePath) -> int:
    directory = os.open(top, _DIRECTORY & ~os.O_NOFOLLOW)
    for name in path.parts:
        parent = directory
        try:
            directory = os.open(name, _DIRECTORY, dir_fd=parent)
        finally:
            os.close(parent)
    return directory


def has_marker(directory: int, name: str) -> bool:
    try:
        if not stat.S_ISREG(os.stat(name, dir_fd=directory, follow_symlinks=False).st_mode):
            return False
    except OSError:
        return False
    start = _read_start(directory, name) if name in MARKER_SIGNATURES else None
    return start is None or MARKER_SIGNATURES[name] in start


def _read_version(directory: int, name: str) -> str:
    content = _read_start(directory, name) or b""
    return parse_major_version(content.decode(errors="replace"))


def is_sqlite(directory: int, name: str) -> bool:
    return (_read_start(directory, name) or b"").startswith(SQLITE_HEADER)


def _read_start(directory: int, name: str) -> bytes | None:
    """Return the first bytes of a regular file, or None if it cannot be read."""
    try:
        file = os.open(name, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC, dir_fd=directory)
    except OSError:
        return None
    try:
        return os.read(file, _START_BYTES) if stat.S_ISREG(os.fstat(file).st_mode) else None
    except OSError:
        return None
    finally:
        os.close(file)
