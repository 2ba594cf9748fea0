"""Upload the cluster state and the artifacts that it refers to, and read everything back.

The artifacts are uploaded first, so an interrupted upload never leaves a state without its images. An artifact that
cannot be uploaded is reported, but does not keep the state out of the target.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from cloudless.adapters.backup.file_format import write_backup
from cloudless.adapters.restic.repository import Repository
from cloudless.coordinator.disaster_recovery.staging import ReadArtifact, stage_artifact, staging_directory
from cloudless.coordinator.maintenance.backups import BackupCreator
from cloudless.coordinator.volume_backups.repositories import Repositories
from cloudless.core.artifacts.replica_placement import list_reachable
from cloudless.core.disaster_recovery import target_layout as layout
from cloudless.core.disaster_recovery.state_backups import RetainedVersion, list_retained_versions
from cloudless.core.model import BackupTargetRecord
from cloudless.core.state import View
from cloudless.errors import BackupError, CloudlessError, RepositoryMissing
from cloudless.offline.backup_verification import require_free_space
from cloudless.offline.target_restore import download_state
from cloudless.rpc.v1.artifact_pb2 import ArtifactRef


@dataclass(frozen=True, slots=True)
class StateUploader:
    view: View
    creator: BackupCreator
    repositories: Repositories
    read_artifact: ReadArtifact

    async def upload(self, target: BackupTargetRecord, work_dir: Path) -> CloudlessError | None:
        """Return the first error of an artifact, if any. Raises CloudlessError if the state was not stored."""
        repository = self.repositories.open_path(target, layout.STATE_REPOSITORY)
        await repository.initialize()
        state_dir = work_dir / layout.STATE_DIR
        state_dir.mkdir(mode=0o700)
        async with self.creator.collect(prove=True) as parts:
            await asyncio.to_thread(write_backup, state_dir / layout.STATE_FILE, parts.manifest, parts.content(), None)
        retained = list_retained_versions(self.view)
        digests = {namespace: [entry.version.digest for entry in entries] for namespace, entries in retained.items()}
        (state_dir / layout.ARTIFACT_LIST_FILE).write_text(json.dumps(digests))
        errors: list[CloudlessError] = []
        for namespace, entries in retained.items():
            artifacts = self.repositories.open_path(target, layout.format_artifact_repository(namespace))
            errors += await self._upload_artifacts(artifacts, entries, work_dir)
        free_ports = self.view.cluster is not None and self.view.cluster.common_ports_freed
        tags = layout.format_state_tags(target.name, retained, free_ports=free_ports)
        snapshot = await repository.back_up(state_dir, tags, parts.manifest.created_at_ms)
        await download_state(repository, snapshot, work_dir)
        return errors[0] if errors else None

    async def _upload_artifacts(
        self, repository: Repository, entries: Sequence[RetainedVersion], work_dir: Path
    ) -> list[CloudlessError]:
        """Upload the versions that the repository does not have, and return the errors."""
        try:
            stored = await _list_or_initialize(repository)
        except BackupError as error:
            return [error]
        errors = []
        for entry in entries:
            if entry.version.digest not in stored and (entry.live or list_reachable(self.view, entry.version)):
                try:
                    await self._upload_artifact(repository, entry, work_dir)
                    stored.add(entry.version.digest)
                except CloudlessError as error:
                    errors.append(error)
        return errors

    async def _upload_artifact(self, repository: Repository, entry: RetainedVersion, work_dir: Path) -> None:
        require_free_space(work_dir, 2 * entry.version.size_bytes)  # etcd needs the same disk
        async with staging_directory(work_dir / layout.ARTIFACT_DIR) as directory:
            file_count = await self._stage(entry, directory)
            snapshot = await repository.back_up(
                directory, layout.format_artifact_tags(entry.version.digest, file_count)
            )
        async with staging_directory(work_dir / "verification") as directory:
            await repository.restore(snapshot.id, directory)

    async def _stage(self, entry: RetainedVersion, directory: Path) -> int:
        ref = ArtifactRef(namespace=entry.artifact.record.namespace, digest=entry.version.digest)
        reason = "no reachable node has a copy"
        for node_id in list_reachable(self.view, entry.version):
            try:
                return await stage_artifact(self.read_artifact, node_id, ref, directory)
            except CloudlessError as error:
                reason = error.message
        raise BackupError(
            f"cannot back up {entry.artifact.title} in namespace {ref.namespace}: {reason}",
            hint="bring back a node that has a copy, or push it again",
        )


async def _list_or_initialize(repository: Repository) -> set[str]:
    with suppress(RepositoryMissing):
        return set(layout.index_artifacts(await repository.list_snapshots()))
    await repository.initialize()
    return set()
