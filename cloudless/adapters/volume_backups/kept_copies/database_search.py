"""Decide quickly whether a large volume may contain a database.

The search inspects the files that processes have open, and then the tree from the top down for a limited time. An
unreadable directory counts as a database. A database can be missed only if it is closed and the time does not suffice.
"""

from __future__ import annotations

import glob
import os
import re
import stat
import time
from collections import deque
from contextlib import suppress
from itertools import islice
from pathlib import Path

from cloudless.adapters.host.database_detection import find_databases, has_marker, is_sqlite, open_directory
from cloudless.core.volumes.database_detection import DATA_MARKERS, SQLITE_HEADER

SEARCH_S = 1.0
ENTRIES_MAX = 200_000
"""The entries that are listed per directory, so that one large directory does not use up the time of the others."""
PROBES_MAX = 200
"""The files per directory whose header is read, although their names do not suggest a database."""
LOCKED_BYTES_MIN = 8 << 10
"""A smaller file with a lock is a lock file or a session."""
_DATABASE_NAME = re.compile(r"\.(db3?|sqlite3?|s3db|mdb|duckdb|bolt|boltdb|fdb|kdbx|realm|rdb|aof|ibd|wt)$|-wal$", re.I)
_MEDIA_NAME = re.compile(r"\.(jpe?g|png|gif|webp|avif|heic|svg|mp[34]|mov|mkv|webm|pdf|zip|gz|html|css|js|php)$", re.I)


def may_contain_database(top: Path) -> bool:
    errors: list[OSError] = []
    if any(find_databases(top, errors.append, markers=DATA_MARKERS, with_sqlite=False)):
        return True
    is_unreadable = any(isinstance(error, PermissionError) for error in errors)
    return is_unreadable or _has_open_database(top) or _search_tree(top)


def _search_tree(top: Path) -> bool:
    deadline_s, pending = time.monotonic() + SEARCH_S, deque([Path()])
    while pending and time.monotonic() < deadline_s:
        try:
            if _search_directory(top, pending.popleft(), pending):
                return True
        except (FileNotFoundError, NotADirectoryError):
            continue
        except OSError:
            return True
    return False


def _search_directory(top: Path, path: Path, pending: deque[Path]) -> bool:
    directory, probes = open_directory(top, path), 0
    try:
        with os.scandir(directory) as entries:
            for entry in islice(entries, ENTRIES_MAX):
                name = entry.name
                if entry.is_dir(follow_symlinks=False):
                    pending.append(path / name)
                elif _has_database_name(name) or (name in DATA_MARKERS and has_marker(directory, name)):
                    return True
                elif probes < PROBES_MAX and entry.is_file(follow_symlinks=False) and not _MEDIA_NAME.search(name):
                    probes += 1
                    if is_sqlite(directory, name):
                        return True
        return False
    finally:
        os.close(directory)


def _has_database_name(name: str) -> bool:
    return bool(_DATABASE_NAME.search(name)) and name.lower() != "thumbs.db"


def _has_open_database(top: Path) -> bool:
    device = top.stat().st_dev
    for link in glob.iglob("/proc/[0-9]*/fd/*"):
        with suppress(OSError):
            if not os.lstat(link).st_mode & stat.S_IWUSR or not os.readlink(link).startswith("/"):
                continue
            status = os.stat(link)
            if status.st_dev == device and stat.S_ISREG(status.st_mode) and _is_database_in(top, link, status):
                return True
    return False


def _is_database_in(top: Path, link: str, status: os.stat_result) -> bool:
    """Embedded databases lock their files. `link` is a file descriptor in /proc."""
    details = Path(link.replace("/fd/", "/fdinfo/")).read_bytes()
    if not os.readlink(link).startswith(f"{top}/") and not _is_mounted_from(top, link, details):
        return False
    if b"\nlock:" in details and status.st_size >= LOCKED_BYTES_MIN:
        return True
    fd = os.open(link, os.O_RDONLY | os.O_NONBLOCK | os.O_NOCTTY)
    try:
        return os.pread(fd, len(SQLITE_HEADER), 0) == SQLITE_HEADER
    finally:
        os.close(fd)


def _is_mounted_from(top: Path, link: str, details: bytes) -> bool:
    """A task has its own paths. The root of its bind mount contains the ID of the volume."""
    mount_id = details.partition(b"mnt_id:")[2].split()[0]
    mounts = map(bytes.split, (Path(link).parents[1] / "mountinfo").read_bytes().splitlines())
    volume_id = os.fsencode(top.parent.name if top.name == "volume" else top.name)
    return any(fields[0] == mount_id and volume_id in fields[3].split(b"/") for fields in mounts)
