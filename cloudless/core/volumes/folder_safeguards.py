"""Prevent data loss when a volume is synced with a new version of a folder that a user has uploaded.

These rules apply even to files that no task has changed. A folder that tasks write to contains data, and its next
version may come from a checkout with different data or no data.

::

    the volume contains a database                the database is kept intact, because mixing versions corrupts it
    the folder has another database of that kind  it is not copied, because it could hide the volume's database
    a database's snapshot would be deleted        it is kept, because clients omit it once the volume has its own
    most files of a directory would be deleted    the files are kept, unless a build has replaced them

Afterwards, the protected files are treated as if tasks had created them.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Sequence
from posixpath import basename, splitext

from cloudless.core.artifacts.file_index import EntryKind, Index
from cloudless.core.volumes.database_detection import SERVER_EXECUTABLES, SERVER_MARKERS, SNAPSHOT_MARKERS
from cloudless.core.volumes.folder_sync import ROOT, find_changed, parent_of

BULK_DELETION_MIN_FILES = 5
_ASSET_SUFFIXES = (".js", ".mjs", ".css", ".map", ".wasm")
_CONTENT_HASH = re.compile(r"\.(?=\d*[a-f])[0-9a-f]{8,}\.")  # It needs a letter, which excludes dates.
SQLITE_SIDE_FILE_SUFFIXES = ("-wal", "-shm", "-journal")


def find_protected_paths(
    applied: Index,
    interrupted: Sequence[Index],
    new: Index,
    exists: Callable[[str], bool],
    is_sqlite: Callable[[str], bool],
    servers: Collection[str] = (),
    *,
    is_rollback: bool = False,
) -> dict[str, str]:
    """Return the paths that a folder sync must not change.

    Each path maps to the database or directory that it belongs to.

    `exists` returns whether a path exists in the volume. `is_sqlite` returns whether a file starts with the SQLite
    header. `servers` has the kinds of the databases in the volume. A rollback may delete any number of the files that
    the failed release has added.
    """
    applied_paths, interrupted_paths = (
        {entry.path for entry in applied},
        {entry.path for index in interrupted for entry in index},
    )
    paths, changed = applied_paths | interrupted_paths | {entry.path for entry in new}, find_changed([applied], new)

    def is_in_use(path: str) -> bool:
        # A path from an interrupted update may be incomplete.
        return path in applied_paths or (path not in interrupted_paths and exists(path))

    def is_second_database(marker: str) -> bool:
        # An application can have any number of LevelDB stores.
        kind = SERVER_MARKERS[basename(marker)]
        return kind in servers and kind in SERVER_EXECUTABLES and marker not in interrupted_paths

    markers = (path for path in paths if basename(path) in SERVER_MARKERS)
    databases = {parent_of(marker) for marker in markers if is_in_use(marker) or is_second_database(marker)}
    databases.intersection_update(ancestor for path in changed for ancestor in list_ancestors(path))
    protected = {} if is_rollback else _find_deleted_in_bulk(applied, new)
    deleted = applied_paths.difference(entry.path for entry in new)
    protected |= {path: path for path in sorted(deleted) if basename(path) in SNAPSHOT_MARKERS and exists(path)}
    directories = {entry.path for entry in (*applied, *new) if entry.kind is EntryKind.DIRECTORY}
    for main in sorted({_get_sqlite_main_file(path) for path in changed} - directories):
        side_files = [main + suffix for suffix in SQLITE_SIDE_FILE_SUFFIXES if main + suffix not in directories]
        if is_in_use(main) and (any(log in paths or exists(log) for log in side_files) or is_sqlite(main)):
            protected |= dict.fromkeys((main, *side_files), main)
    return protected | {
        path: ancestor for path in paths if databases for ancestor in list_ancestors(path) if ancestor in databases
    }


def predict_deletions(applied: Index, new: Index, is_sqlite: Callable[[str], bool]) -> list[str]:
    """Predict which files and symlinks would be deleted by syncing a volume with a new folder version.

    The prediction assumes that no task has modified the volume.
    """
    existing = {entry.path for entry in applied}
    protected = find_protected_paths(applied, (), new, existing.__contains__, is_sqlite)
    kinds = {entry.path: entry.kind for entry in new}
    removed = (entry for entry in applied if kinds.get(entry.path) is not entry.kind)
    return [entry.path for entry in removed if entry.kind is not EntryKind.DIRECTORY and entry.path not in protected]


def find_replaced_assets(applied: Index, new: Index) -> set[str]:
    """Return the removed files in whose place a build has put others, usually with a new hash in their names.

    These are scripts and style sheets in a directory that gets new ones, and any other file there that has a successor.
    In other directories, the file also needs a name such as `logo.62b7e5a0.svg`.
    A subdirectory that exists in only one version counts as a part of its parent, because its name may be a hash too.
    """
    old_paths = {entry.path for entry in applied}
    new_paths = {entry.path for entry in new}
    common = old_paths & new_paths

    def locate(path: str) -> str:
        return next(parent for parent in list_ancestors(path) if parent == ROOT or parent in common)

    def strip_hash(path: str) -> tuple[str, str, str]:
        return locate(path), re.split(r"[.-]", basename(path))[0], splitext(path)[1]

    added = sorted(new_paths - common)
    rebuilt = {locate(path) for path in added if path.endswith(_ASSET_SUFFIXES)}
    successors = set(map(strip_hash, added))

    def is_replaced(path: str) -> bool:
        if locate(path) in rebuilt:
            return path.endswith(_ASSET_SUFFIXES) or strip_hash(path) in successors
        return bool(_CONTENT_HASH.search(basename(path))) and strip_hash(path) in successors

    return {path for path in old_paths - common if is_replaced(path)}


def _find_deleted_in_bulk(applied: Index, new: Index) -> dict[str, str]:
    new_paths = {entry.path for entry in new} | find_replaced_assets(applied, new)
    files = [entry.path for entry in applied if entry.kind is EntryKind.FILE]
    file_counts = Counter(ancestor for path in files for ancestor in list_ancestors(path))
    deleted_counts = Counter(ancestor for path in files if path not in new_paths for ancestor in list_ancestors(path))
    emptied = {
        ancestor
        for ancestor, count in deleted_counts.items()
        if count >= BULK_DELETION_MIN_FILES and 2 * count > file_counts[ancestor]
    }
    deleted = (entry.path for entry in applied if entry.path not in new_paths)
    return {path: ancestor for path in deleted for ancestor in list_ancestors(path) if ancestor in emptied}


def _get_sqlite_main_file(path: str) -> str:
    return next(
        (path.removesuffix(suffix) for suffix in SQLITE_SIDE_FILE_SUFFIXES if basename(path)[1:].endswith(suffix)),
        path,
    )


def list_ancestors(path: str) -> Iterator[str]:
    """Yield a path followed by its parent directories, ending with the root."""
    while path != ROOT:
        yield path
        path = parent_of(path)
    yield ROOT
