"""Copy the artifacts that no node has from a backup target to a node. The leader then creates the second copies."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from cloudless.adapters.restic.repository import Repository
from cloudless.coordinator.api.artifacts.artifact_transfers import ArtifactTransfers
from cloudless.coordinator.api.state_access import StateAccess, WriteDecision
from cloudless.coordinator.backups.recovery.staging import read_blob_list, staging_directory, stream_files
from cloudless.core.artifacts.artifact_catalog import find_artifact
from cloudless.core.artifacts.replica_placement import list_reachable, plan_new_holder, rank_targets
from cloudless.core.backups.recovery import target_layout as layout
from cloudless.core.backups.recovery.state_backups import RetainedVersion, list_retained_versions
from cloudless.core.backups.volumes.catalog import list_generations
from cloudless.core.backups.volumes.snapshot_tags import ResticSnapshot
from cloudless.core.model import ArtifactHolder
from cloudless.core.state import View
from cloudless.core.text.quantities import format_size
from cloudless.errors import BackupError, CloudlessError, CorruptBackup
from cloudless.offline.backup_verification import require_free_space
from cloudless.rpc.v1.artifact_pb2 import ArtifactRef
from cloudless.rpc.v1.common_pb2 import WriteOptions

NODES_TRIED_MAX = 3


@dataclass(frozen=True, slots=True)
class ArtifactRecovery:
    """One attempt to restore all missing artifacts. `errors` collects the failures by namespace and digest."""

    access: StateAccess
    transfers: ArtifactTransfers
    open_artifacts: Callable[[str, int], Repository]
    work_dir: Path
    report: Callable[[str], None]
    errors: dict[tuple[str, str], str] = field(default_factory=dict)

    async def run(self) -> None:
        view = self.access.view
        for namespace, entries in list_retained_versions(view).items():
            # The hosts may have been lost before the newest generation had received all artifacts.
            missing = [entry for entry in entries if not list_reachable(view, entry.version)]
            for generation in list_generations(view):
                if missing:
                    await self._restore_namespace(namespace, missing, generation)
                missing = [entry for entry in missing if (namespace, entry.version.digest) in self.errors]

    async def _restore_namespace(self, namespace: str, entries: Sequence[RetainedVersion], generation: int) -> None:
        repository = self.open_artifacts(namespace, generation)
        try:
            snapshots = await repository.list_snapshots()
        except BackupError as error:
            for entry in entries:
                self.errors.setdefault((namespace, entry.version.digest), str(error))
            return
        for entry in entries:
            try:
                await self._restore_newest_intact(repository, snapshots, entry)
                self.errors.pop((namespace, entry.version.digest), None)
            except BackupError as error:
                self.errors.setdefault((namespace, entry.version.digest), str(error))

    async def _restore_newest_intact(
        self, repository: Repository, snapshots: Sequence[ResticSnapshot], entry: RetainedVersion
    ) -> None:
        copies = [snapshot for snapshot in snapshots if entry.version.digest in layout.index_artifacts([snapshot])]
        if not copies:
            raise BackupError("the target has no backup of it", hint="push it again, or run `cloudless compose up`")
        for snapshot in reversed(copies[1:]):
            with suppress(CorruptBackup):
                return await self._restore(repository, snapshot, entry)
        await self._restore(repository, copies[0], entry)

    async def _restore(self, repository: Repository, snapshot: ResticSnapshot, entry: RetainedVersion) -> None:
        step, total = f"restoring {entry.artifact.title}", format_size(snapshot.size_bytes)
        self.report(f"{step} ({total})")
        async with staging_directory(self.work_dir) as directory:
            require_free_space(directory, 2 * snapshot.size_bytes)
            await repository.restore(
                snapshot.id, directory, lambda done: self.report(f"{step}: {format_size(done)} of {total}")
            )
            holder = await self._deliver_to_any_node(entry, directory / layout.ARTIFACT_DIR)
        await self.access.write(WriteOptions(), b"", partial(_record_holder, entry, holder), None)

    async def _deliver_to_any_node(self, entry: RetainedVersion, directory: Path) -> ArtifactHolder:
        ref = ArtifactRef(namespace=entry.artifact.record.namespace, digest=entry.version.digest)
        reasons = []
        for node_id in rank_targets(self.access.view, entry.artifact, ref.digest)[:NODES_TRIED_MAX]:
            try:
                return await self._deliver(ref, directory, node_id)
            except CloudlessError as error:
                reasons.append(f"node {node_id}: {error.message}")
        raise BackupError(f"no node can store it: {'; '.join(reasons) or 'no node is reachable'}")

    async def _deliver(self, ref: ArtifactRef, directory: Path, node_id: str) -> ArtifactHolder:
        index, blobs = directory / layout.INDEX_FILE, await asyncio.to_thread(read_blob_list, directory)
        async with self.transfers.deliver(node_id, ref, index.stat().st_size) as upload:
            missing = await upload.send_index(stream_files([index]))
            positions = set(missing.blobs.positions)
            paths = (directory / blob.sha256 for position, blob in enumerate(blobs) if position in positions)
            stored = await upload.send_blobs(stream_files(paths), missing.size_bytes)
        return ArtifactHolder(node_id=node_id, agent_id=stored.agent_id)


def _record_holder(entry: RetainedVersion, holder: ArtifactHolder, view: View) -> WriteDecision:
    record = entry.artifact.record
    artifact = find_artifact(view, record.namespace, record.kind, record.name)
    return WriteDecision(plan_new_holder(view, artifact, entry.version.digest, holder) if artifact else None, {})
