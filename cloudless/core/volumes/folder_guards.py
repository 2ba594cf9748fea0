"""What a new version of a folder must not touch in its volume, though no task has changed it.

A folder that tasks write to holds data, and the next version may come from a checkout with other data, or none.

::

    a database that the volume has       stays whole: half of one and half of another is neither
    most files of a directory are gone   they stay

From then on such files count as the tasks' own.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from posixpath import basename

from cloudless.core.artifacts.index import EntryKind, Index
from cloudless.core.volumes.databases import SERVER_MARKERS
from cloudless.core.volumes.folder_plan import TOP, find_changed, parent_of

MANY_FILES = 5
_BESIDE_SQLITE = ("-wal", "-shm", "-journal")


def find_guarded(
    applied: Index, begun: Sequence[Index], new: Index, has: Callable[[str], bool], is_sqlite: Callable[[str], bool]
) -> dict[str, str]:
    """Map each path that must not change to the database or directory that it belongs to.

    `has` returns whether the volume has a path, and `is_sqlite` whether that file starts with the SQLite header.
    """
    whole, partly = {one.path for one in applied}, {one.path for index in begun for one in index}
    paths, changed = whole | partly | {one.path for one in new}, find_changed([applied], new)

    def is_in_use(path: str) -> bool:
        return path in whole or (path not in partly and has(path))  # else a crash has left half of it

    databases = {parent_of(path) for path in paths if basename(path) in SERVER_MARKERS and is_in_use(path)}
    databases.intersection_update(top for path in changed for top in _list_tops(path))
    guarded = _find_deleted_in_bulk(applied, new)
    directories = {one.path for one in (*applied, *new) if one.kind is EntryKind.DIRECTORY}
    for main in sorted({_name_sqlite_file(path) for path in changed} - directories):
        beside = [main + ending for ending in _BESIDE_SQLITE if main + ending not in directories]
        if is_in_use(main) and (any(log in paths or has(log) for log in beside) or is_sqlite(main)):
            guarded |= dict.fromkeys((main, *beside), main)
    return guarded | {path: top for path in paths if databases for top in _list_tops(path) if top in databases}


def predict_deletions(applied: Index, new: Index, is_sqlite: Callable[[str], bool]) -> list[str]:
    """Return the files and symlinks that `new` deletes from a volume in which no task has changed anything."""
    existing = {entry.path for entry in applied}
    guarded = find_guarded(applied, (), new, existing.__contains__, is_sqlite)
    kinds = {entry.path: entry.kind for entry in new}
    removed = (entry for entry in applied if kinds.get(entry.path) is not entry.kind)
    return [entry.path for entry in removed if entry.kind is not EntryKind.DIRECTORY and entry.path not in guarded]


def _find_deleted_in_bulk(applied: Index, new: Index) -> dict[str, str]:
    wanted = {one.path for one in new}
    files = [one.path for one in applied if one.kind is EntryKind.FILE]
    had = Counter(top for path in files for top in _list_tops(path))
    lost = Counter(top for path in files if path not in wanted for top in _list_tops(path))
    emptied = {top for top, count in lost.items() if count >= MANY_FILES and 2 * count > had[top]}
    gone = (one.path for one in applied if one.path not in wanted)
    return {path: top for path in gone for top in _list_tops(path) if top in emptied}


def _name_sqlite_file(path: str) -> str:
    return next((path.removesuffix(one) for one in _BESIDE_SQLITE if basename(path)[1:].endswith(one)), path)


def _list_tops(path: str) -> Iterator[str]:
    """Yield a path and the directories that it is in, the outermost last."""
    while path != TOP:
        yield path
        path = parent_of(path)
    yield TOP
