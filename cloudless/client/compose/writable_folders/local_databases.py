"""Find the local databases that a deployment does not push, because their volumes have their own."""

from __future__ import annotations

import os
from collections.abc import Collection
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from cloudless.adapters.host.database_detection import find_databases
from cloudless.client.compose.volume_search import search_volumes
from cloudless.client.transport.sync_client import Client
from cloudless.core.compose.convert.inputs_and_outputs import Conversion, Folder
from cloudless.core.compose.local_databases import Databases, select_duplicates
from cloudless.core.volumes.database_detection import DATA_MARKERS, SERVER_MARKERS, SQLITE, SQLITE_HEADER
from cloudless.core.volumes.folder_sync import ROOT
from cloudless.rpc.v1.database_check_pb2 import SearchVolumesRequest

_SNAPSHOTS = {name: kind for name, kind in DATA_MARKERS.items() if name not in SERVER_MARKERS}


class LocalDatabases:
    """Searches each folder once. The cluster is queried only if a folder has a database or cannot be read."""

    def __init__(self, client: Client, namespace: str, volumes: Collection[str]) -> None:
        self._client = client
        self._namespace = namespace
        self._volumes = volumes
        self._duplicates: dict[str, Databases] = {}

    def mark_folders(self, conversion: Conversion) -> Conversion:
        """Set `databases` for each folder that fills an existing volume."""
        folders = conversion.prerequisites.folders
        for name, folder in folders.items():
            if name in self._volumes and not folder.missing and not folder.is_read_only:
                if name not in self._duplicates:
                    self._duplicates[name] = self._find_duplicates(folder)
                folders[name] = replace(folder, databases=self._duplicates[name])
        return conversion

    def _find_duplicates(self, folder: Folder) -> Databases:
        top, errors = Path(folder.path), list[OSError]()
        if folder.is_file:
            is_duplicate = is_sqlite_file(top) and top.name in (self._search(folder) or ())
            return {ROOT: SQLITE} if is_duplicate else {}
        local = {str(database.path): database.kind for database in find_databases(top, errors.append)}
        for database in find_databases(top, markers=_SNAPSHOTS, with_sqlite=False):
            local |= {str(database.path / name): kind for name, kind in _SNAPSHOTS.items() if kind == database.kind}
        if not local and not errors:
            return {}
        stored = self._search(folder)
        unreadable = {path: kind for path, kind in (stored or {}).items() if _is_unreadable(top / path)}
        return select_duplicates(local, stored) | unreadable

    def _search(self, folder: Folder) -> Databases | None:
        results = search_volumes(self._client, self._namespace, [SearchVolumesRequest.Query(volume=folder.name)])
        result = results.get(folder.name)
        if result is None or (result.is_incomplete and not result.databases):
            return None
        return {database.path: database.kind for database in result.databases}


def is_sqlite_file(path: Path) -> bool:
    with suppress(OSError), path.open("rb") as file:
        return file.read(len(SQLITE_HEADER)) == SQLITE_HEADER
    return False


def _is_unreadable(path: Path) -> bool:
    """A database server usually runs as another user, and keeps its directory private."""
    return os.path.lexists(path) and not os.access(path, os.R_OK)
