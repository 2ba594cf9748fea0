"""Give a local folder the contents of its volume. The folder itself is never renamed or deleted."""

from __future__ import annotations

import hashlib
import os
import shutil
import sys
import tarfile
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path

from cloudless.client.compose.deployment import Deployment
from cloudless.client.compose.local_docker import docker_storage, tar_entries
from cloudless.client.compose.local_docker.docker_cli import CHUNK_BYTES
from cloudless.client.compose.local_docker.docker_storage import Engine
from cloudless.client.compose.local_docker.tar_entries import TarEntry
from cloudless.client.operations.artifacts.artifact_inspection import read_index
from cloudless.client.operations.artifacts.stored_artifacts import list_artifacts
from cloudless.client.progress import warn
from cloudless.core.artifacts.file_index import Entry, EntryKind
from cloudless.core.compose.convert.inputs_and_outputs import Folder
from cloudless.core.compose.convert.local_paths import is_within
from cloudless.core.compose.hand_back.folder_merge import (
    DIRECTORY,
    FileState,
    FolderHistory,
    Listing,
    describe_link,
    plan_merge,
)
from cloudless.core.volumes.folder_safeguards import list_ancestors
from cloudless.core.volumes.folder_sync import parent_of
from cloudless.errors import CloudlessError


class LocalFolder:
    """A writable local path. A single file is treated as the only entry of its directory."""

    def __init__(self, folder: Folder, archive: Path, engine: Engine) -> None:
        self._folder = folder
        self._archive = archive
        self._engine = engine
        self.path = Path(folder.path).resolve()
        self._directory = self.path.parent if folder.is_file else self.path

    def install(self, history: FolderHistory, kept_volume: str) -> Sequence[str]:
        """Return the local edits that stay. `kept_volume` is a current copy of the path, or "" if it is missing."""
        local = self._list_local(kept_volume)
        merge = plan_merge(local, _build_listing(self._read_archive()), history)
        self._directory.mkdir(parents=True, exist_ok=True)
        opened = set() if self._folder.is_file else self._remove(merge.removals, local)
        docker_storage.write_entries(str(self._directory), self._select_writes(merge.writes, opened, local))
        return merge.edits

    def read_history(self, deployment: Deployment, others: Iterable[Folder]) -> FolderHistory:
        root = str(self.path)
        paths = (os.path.realpath(other.path) for other in others)
        nested = [os.path.relpath(path, root) for path in paths if path != root and is_within(path, root)]
        has_project = is_within(os.path.realpath(deployment.project.directory), root)
        pushed, pushed_at_ms = self._read_pushed_version(deployment)
        return FolderHistory(pushed=pushed, pushed_at_ms=pushed_at_ms, has_project=has_project, nested=nested)

    def _read_pushed_version(self, deployment: Deployment) -> tuple[dict[str, str], int]:
        for artifact in list_artifacts(deployment.client, "folder", deployment.namespace):
            if artifact.name != self._folder.name:
                continue
            try:
                index = read_index(deployment.client, deployment.namespace, artifact.digest)
            except CloudlessError as error:
                warn(f"cannot detect your edits in {self.path}, so the cluster's files replace them: {error.message}")
                index = ()
            names = {Path(self._folder.path).name: self.path.name} if self._folder.is_file else {}
            return {names.get(entry.path, entry.path): _describe_entry(entry) for entry in index}, artifact.pushed_at_ms
        return {}, sys.maxsize

    def _read_archive(self) -> Iterator[TarEntry]:
        if self._folder.is_file:
            return tar_entries.read_file(self._archive, Path(self._folder.path).name, self.path.name)
        return tar_entries.read_file(self._archive)

    def _list_local(self, kept_volume: str) -> Listing:
        if not kept_volume:
            return {}
        with docker_storage.read_entries(kept_volume) as entries:
            return _build_listing(entries)

    def _select_writes(self, writes: frozenset[str], opened: set[str], local: Listing) -> Iterator[TarEntry]:
        """The `opened` directories that remain get their previous owners, unless the archive has them too."""
        for path in sorted(opened - writes):
            if os.path.isdir(self._directory / path):
                yield _build_directory(path, local[path])
        for entry in self._read_archive():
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


def _build_listing(entries: Iterable[TarEntry]) -> dict[str, FileState]:
    listing: dict[str, FileState] = {}
    for entry in entries:
        header = entry.header
        content = listing[header.linkname].content if header.islnk() else _describe_content(entry)
        mode = header.mode & 0o7777
        listing[header.name] = FileState(content, mode, header.uid, header.gid, int(header.mtime) * 1000)
    return listing


def _describe_content(entry: TarEntry) -> str:
    if entry.content is None:
        return DIRECTORY if entry.header.isdir() else describe_link(entry.header.linkname)
    checksum = hashlib.sha256()
    while chunk := entry.content.read(CHUNK_BYTES):
        checksum.update(chunk)
    return checksum.hexdigest()


def _describe_entry(entry: Entry) -> str:
    return DIRECTORY if entry.kind is EntryKind.DIRECTORY else entry.sha256 or describe_link(entry.target)


def _build_directory(path: str, state: FileState) -> TarEntry:
    header = tarfile.TarInfo(path)
    header.type, header.mode, header.uid, header.gid = tarfile.DIRTYPE, state.mode, state.user, state.group
    header.mtime = state.modified_at_ms // 1000
    return TarEntry(header)
