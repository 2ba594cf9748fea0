"""Select the databases in a local folder that must not be pushed, because the folder's volume has its own.

The node would discard them (`core.volumes.folder_safeguards`), but only after the upload and a restart of the service.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

from cloudless.core.artifacts.file_index import EntryKind, Index
from cloudless.core.volumes.database_detection import SERVER_EXECUTABLES, SQLITE
from cloudless.core.volumes.folder_safeguards import SQLITE_SIDE_FILE_SUFFIXES, list_ancestors
from cloudless.core.volumes.folder_sync import ROOT

Databases = Mapping[str, str]
"""Maps the relative path of each database's directory or file to its kind."""


def select_duplicates(local: Databases, stored: Databases | None) -> dict[str, str]:
    """Return the local databases that would be placed over or beside a `stored` one, with the kind of the latter.

    `stored` is None if the volume could not be searched. Every server's data then counts as a duplicate.
    """
    if stored is None:
        return {path: kind for path, kind in local.items() if kind in SERVER_EXECUTABLES}
    duplicates = {}
    for path, kind in local.items():
        overlapping = [stored[other] for other in stored if other == path or _is_in(other, path)]
        if overlapping or (kind in SERVER_EXECUTABLES and kind in stored.values()):
            duplicates[path] = overlapping[0] if overlapping else kind
    return duplicates


def list_database_paths(databases: Databases) -> set[str]:
    """Return the directories and files that belong to the databases."""
    files = (path for path, kind in databases.items() if kind == SQLITE)
    return {*databases, *(path + suffix for path in files for suffix in SQLITE_SIDE_FILE_SUFFIXES)}


def omit_databases(index: Index, paths: Collection[str]) -> Index:
    """Return an index without the `paths`, their contents, and the parent directories that contain nothing else."""
    parents = {parent for path in paths for parent in list_ancestors(path)} - {ROOT}
    remaining = [entry for entry in index if entry.path == ROOT or not any(_is_in(entry.path, top) for top in paths)]
    contents = (entry for entry in remaining if entry.kind is not EntryKind.DIRECTORY or entry.path not in parents)
    needed = {parent for entry in contents for parent in list_ancestors(entry.path)}
    unneeded = parents - needed
    return tuple(entry for entry in remaining if entry.kind is not EntryKind.DIRECTORY or entry.path not in unneeded)


def _is_in(path: str, top: str) -> bool:
    return top in (ROOT, path) or path.startswith(f"{top}/")
