"""Upload the cluster state and the artifacts that it refers to, and read everything back."""

from __future__ import annotations

import asyncio
import json
import time
from collections.abc import Awaitable, Callable, Collection
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from itertools import groupby
from pathlib import Path

from loguru import logger

from cloudless.adapters.host.spare_memory import SPARE_MEMORY
from cloudless.adapters.restic.pipes import run_together
from cloudless.adapters.restic.repository import Repository
from cloudless.adapters.state_backups.file_format import write_backup
from cloudless.coordinator.backups.recovery.artifact_batch import ArtifactBatch
from cloudless.coordinator.backups.recovery.staging import ReadArtifact, stage_artifact, staging_directory
from cloudless.coordinator.backups.state.backups import BackupCreator
from cloudless.coordinator.backups.volumes.repositories import Repositories
from cloudless.core.artifacts.artifact_catalog import find_artifact
from cloudless.core.artifacts.replica_placement import list_reachable
from cloudless.core.backups.recovery import target_layout as layout
from cloudless.core.backups.recovery.state_backups import (
    RetainedVersion,
    get_status,
    list_retained_versions,
)
from cloudless.core.backups.recovery.volume_sources import map_backup_times, map_repository_paths
from cloudless.core.backups.volumes.catalog import get_generation
from cloudless.core.backups.volumes.snapshot_tags import ResticSnapshot
from cloudless.core.model import BackupTargetRecord
from cloudless.core.state import View
from cloudless.errors import BackupError, CloudlessError, RepositoryMissing
from cloudless.offline.target_restore import download_state
from cloudless.rpc.v1.artifact_pb2 import ArtifactRef


@dataclass(frozen=True, slots=True)
class StateUploader:
    view: View
    creator: BackupCreator
    repositories: Repositories
    read_artifact: ReadArtifact

    async def upload_state(self, target: BackupTargetRecord, work_dir: Path) -> tuple[ResticSnapshot, list[str]]:
        """Return the new state, and the keys of its artifacts that were not found in the target."""
        await SPARE_MEMORY.wait_briefly()
        generation = get_generation(self.view)
        await self._initialize(target, generation)
        state_dir = work_dir / layout.STATE_DIR
        state_dir.mkdir(mode=0o700)
        async with self.creator.collect(prove=True) as parts:
            await asyncio.to_thread(write_backup, state_dir / layout.STATE_FILE, parts.manifest, parts.content(), None)
        if get_generation(self.view) != generation:  # The state may contain a key that replaces a leaked one.
            generation = get_generation(self.view)
            await self._initialize(target, generation)
        repository = self.repositories.open_states(target, generation)
        retained = list_retained_versions(self.view)
        digests = {namespace: [entry.version.digest for entry in entries] for namespace, entries in retained.items()}
        (state_dir / layout.ARTIFACT_LIST_FILE).write_text(json.dumps(digests))
        (state_dir / layout.VOLUME_TIMES_FILE).write_text(json.dumps(map_backup_times(self.view)))
        (state_dir / layout.VOLUME_PATHS_FILE).write_text(json.dumps(map_repository_paths(self.view, target.name)))
        free_ports = self.view.cluster is not None and self.view.cluster.common_ports_freed
        tags = layout.format_state_tags(target.name, retained, free_ports=free_ports)
        snapshot = await repository.back_up(state_dir, tags, parts.manifest.created_at_ms)
        download = download_state(repository, snapshot, work_dir)
        missing = await run_together(self._list_missing(target, retained), download)
        return snapshot, missing

    async def _list_missing(self, target: BackupTargetRecord, retained: dict[str, list[RetainedVersion]]) -> list[str]:
        missing: list[str] = []
        for namespace, entries in retained.items():
            stored: set[str] = set()
            with suppress(BackupError):  # `upload_artifacts` lists the repository again and reports the error.
                stored = await self._list_stored(target, namespace)
            missing += (entry.key for entry in entries if entry.version.digest not in stored and self._is_needed(entry))
        return missing

    async def upload_artifacts(
        self,
        target: BackupTargetRecord,
        keys: Collection[str],
        work_dir: Path,
        on_stored: Callable[[str], Awaitable[None]],
    ) -> None:
        """Upload these versions, starting with those in use. Raises the first error after trying all of them."""
        retained = (entry for entries in list_retained_versions(self.view).values() for entry in entries)
        pending = sorted((entry for entry in retained if entry.key in keys), key=_get_batch_key)
        stored: dict[str, set[str] | None] = {}
        errors: list[CloudlessError] = []
        generation = get_generation(self.view)
        for (_, namespace), entries in groupby(pending, _get_batch_key):
            async with staging_directory(work_dir / "batch") as directory:
                batch = ArtifactBatch(self._open_artifacts(target, namespace), directory)
                for entry in filter(self._is_needed, entries):
                    try:
                        is_stored = await self._store(target, entry, batch, stored)
                        if get_generation(self.view) != generation:
                            return
                        if is_stored:
                            await on_stored(entry.key)
                    except CloudlessError as error:
                        errors += [error] if self._is_needed(entry) else []
        if errors:
            raise errors[0]

    async def _store(
        self,
        target: BackupTargetRecord,
        entry: RetainedVersion,
        batch: ArtifactBatch,
        stored: dict[str, set[str] | None],
    ) -> bool:
        """`stored` caches the digests of each namespace. Return False if its listing has failed before."""
        namespace = entry.artifact.record.namespace
        if namespace not in stored:
            stored[namespace] = None
            stored[namespace] = await self._list_or_initialize(target, namespace)
        if (digests := stored[namespace]) is None:
            return False
        if entry.version.digest not in digests:
            await SPARE_MEMORY.wait_briefly()
            started_s = time.monotonic()
            await batch.upload(entry.version, partial(self._stage, entry))
            took_s = time.monotonic() - started_s
            logger.info("stored {} in target {} in {:.1f} s", entry.artifact.title, target.name, took_s)
            digests.add(entry.version.digest)
        return True

    async def _initialize(self, target: BackupTargetRecord, generation: int) -> None:
        """Create the repository of the state. A recovery finds it by counting, so the earlier ones must exist too."""
        await self.repositories.open_states(target, generation).initialize()
        await self.repositories.require_newest(target, generation)
        for earlier in range(generation):
            with suppress(BackupError):
                await self.repositories.open_states(target, earlier).initialize()

    def _is_needed(self, entry: RetainedVersion) -> bool:
        """A version can be deleted during the upload. The next state then no longer refers to it."""
        record = entry.artifact.record
        stored = find_artifact(self.view, record.namespace, record.kind, record.name)
        version = stored.find(entry.version.digest) if stored is not None else None
        return version is not None and (entry.live or bool(list_reachable(self.view, version)))

    def _open_artifacts(self, target: BackupTargetRecord, namespace: str) -> Repository:
        return self.repositories.open_artifacts(target, namespace, get_generation(self.view))

    async def _list_stored(self, target: BackupTargetRecord, namespace: str) -> set[str]:
        snapshots = await self._open_artifacts(target, namespace).list_snapshots()
        damaged_ids = get_status(self.view, target).damaged_ids
        return set(layout.index_artifacts(snapshot for snapshot in snapshots if snapshot.id not in damaged_ids))

    async def _list_or_initialize(self, target: BackupTargetRecord, namespace: str) -> set[str]:
        with suppress(RepositoryMissing):
            return await self._list_stored(target, namespace)
        await self._open_artifacts(target, namespace).initialize()
        return set()

    async def _stage(self, entry: RetainedVersion, directory: Path) -> int:
        ref = ArtifactRef(namespace=entry.artifact.record.namespace, digest=entry.version.digest)
        reason = "no reachable node has a copy"
        for node_id in list_reachable(self.view, entry.version):
            try:
                return await stage_artifact(self.read_artifact, node_id, ref, directory)
            except CloudlessError as error:
                reason = error.message
        raise BackupError(
            f"cannot back up {entry.artifact.title} of project {ref.namespace}: {reason}",
            hint="bring back a node that has a copy, or push it again",
        )


def _get_batch_key(entry: RetainedVersion) -> tuple[bool, str]:
    return not entry.live, entry.artifact.record.namespace
