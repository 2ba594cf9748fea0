"""Give a local folder the contents of its volume. The folder itself is never renamed or deleted."""

from __future__ import annotations

import os
import shutil
import sys
import tarfile
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from pathlib import Path

from cloudless.client.compose.deployment.prepared_project import PreparedProject
from cloudless.client.compose.migration.hand_back.listings import build_listing
from cloudless.client.compose.migration.local_docker import docker_storage, tar_entries
from cloudless.client.compose.migration.local_docker.docker_storage import Engine
from cloudless.client.compose.migration.local_docker.tar_entries import TarEntry
from cloudless.client.operations.artifacts.artifact_inspection import read_index
from cloudless.client.operations.artifacts.stored_artifacts import list_artifacts
from cloudless.client.progress import warn
from cloudless.client.transport.sync_client import Client
from cloudless.core.artifacts.file_index import Entry, EntryKind
from cloudless.core.compose.convert.inputs_and_outputs import Folder
from cloudless.core.compose.convert.local_paths import is_within
from cloudless.core.compose.hand_back.folder_merge import (
    DIRECTORY,
    FileState,
    FolderHistory,
    FolderMerge,
    Listing,
    describe_link,
    plan_merge,
)
from cloudless.core.volumes.folder_safeguards import list_ancestors
from cloudless.core.volumes.folder_sync import parent_of
from cloudless.errors import CloudlessError
from cloudless.rpc.v1.volume_restore_pb2 import ExportVolumeResponse


class LocalFolder:
    """A writable local path. A single file is treated as the only entry of its directory."""

    def __init__(self, folder: Folder, archive: Path, engine: Engine) -> None:
        self._folder = folder
        self._archive = archive
        self._engine = engine
        self.path = Path(folder.path).resolve()
        self._directory = self.path.parent if folder.is_file else self.path

    def plan(self, history: FolderHistory, local: Listing) -> FolderMerge:
        """`local` lists the current files, without those that an interrupted attempt has copied."""
        return plan_merge(local, build_listing(self.read_archive()), history)

    def install(self, merge: FolderMerge, local: Listing) -> None:
        self._directory.mkdir(parents=True, exist_ok=True)
        opened = set() if self._folder.is_file else self._remove(merge.removals, local)
        docker_storage.write_entries(str(self._directory), self._select_writes(merge.writes, opened, local))

    def read_history(
        self, client: Client, prepared: PreparedProject, applied: ExportVolumeResponse.AppliedFolder | None
    ) -> FolderHistory:
        """The base of the merge is the version that the volume has applied, or else the one that was pushed last."""
        root = str(self.path)
        folders = prepared.full_conversion.prerequisites.folders
        others = (folder for name, folder in folders.items() if name in prepared.cluster.volumes)
        paths = (os.path.realpath(other.path) for other in others)
        nested = [os.path.relpath(path, root) for path in paths if path != root and is_within(path, root)]
        project = os.path.realpath(prepared.project.directory)
        history = FolderHistory(
            pushed={},
            pushed_at_ms=sys.maxsize,
            imported_at_ms=prepared.cluster.volumes[self._folder.name].created_at_ms,
            project=os.path.relpath(project, root) if is_within(project, root) else "",
            nested=nested,
        )
        artifacts = list_artifacts(client, "folder", prepared.namespace)
        if newest := next((artifact for artifact in artifacts if artifact.name == self._folder.name), None):
            contents = self._read_version(client, prepared.namespace, newest.digest)
            history = replace(history, pushed=contents or {}, pushed_at_ms=newest.pushed_at_ms)
            if applied is not None and applied.digest == newest.digest:
                return replace(history, is_applied=contents is not None)
        if applied is None:
            return replace(history, is_applied=False)
        base = self._read_version(client, prepared.namespace, applied.digest) if applied.digest else {}
        return replace(
            history,
            pushed=base or {},
            pushed_at_ms=min(applied.since_ms, history.pushed_at_ms) if applied.digest else history.pushed_at_ms,
            pending=history.pushed,
            is_applied=base is not None,
        )

    def _read_version(self, client: Client, namespace: str, digest: str) -> dict[str, str] | None:
        """Return the content of each path in a folder version, or None if the version cannot be read."""
        try:
            index = read_index(client, namespace, digest)
        except CloudlessError as error:
            warn(f"cannot read a pushed version of {self.path}, which is needed to detect your edits: {error.message}")
            return None
        names = {Path(self._folder.path).name: self.path.name} if self._folder.is_file else {}
        return {names.get(entry.path, entry.path): _describe_entry(entry) for entry in index}

    def read_archive(self) -> Iterator[TarEntry]:
        if self._folder.is_file:
            return tar_entries.read_file(self._archive, Path(self._folder.path).name, self.path.name)
        return tar_entries.read_file(self._archive)

    def _select_writes(self, writes: frozenset[str], opened: set[str], local: Listing) -> Iterator[TarEntry]:
        """The `opened` directories that remain get their previous owners, unless the archive has them too."""
        for path in sorted(opened - writes):
            if os.path.isdir(self._directory / path):
                yield _build_directory(path, local[path])
        for entry in self.read_archive():
            if entry.header.name in writes or (entry.header.islnk() and entry.header.linkname in writes):
                yield entry

    def _remove(self, removals: Sequence[str], local: Listing) -> set[str]:
        """Return the directories that Docker has given to the current user, who could not delete their files."""
        try:
            self._delete_paths(removals)
        except PermissionError:
            removed = set(removals)
            opened = {ancestor for path in removals for ancestor in list_ancestors(parent_of(path))}
            directories = (path for path, state in local.items() if state.content == DIRECTORY)
            opened.update(path for path in directories if not removed.isdisjoint(list_ancestors(path)))
            own = FileState(DIRECTORY, 0o700, self._engine.user, self._engine.group)
            docker_storage.write_entries(str(self._directory), (_build_directory(path, own) for path in sorted(opened)))
            self._delete_paths(removals)
            return opened
        return set()

    def _delete_paths(self, paths: Iterable[str]) -> None:
        for path in map(self._directory.joinpath, paths):
            if os.path.isdir(path) and not os.path.islink(path):
                shutil.rmtree(path)
            else:
                path.unlink(missing_ok=True)


def _describe_entry(entry: Entry) -> str:
    return DIRECTORY if entry.kind is EntryKind.DIRECTORY else entry.sha256 or describe_link(entry.target)


def _build_directory(path: str, state: FileState) -> TarEntry:
    header = tarfile.TarInfo(path)
    header.type, header.mode, header.uid, header.gid = tarfile.DIRTYPE, state.mode, state.user, state.group
    header.mtime = state.modified_at_ms // 1000
    return TarEntry(header)
