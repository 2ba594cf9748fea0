"""Find the backup that covers a restored or converted volume until the volume has a backup of its own."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from cloudless.core.backups.volumes import catalog
from cloudless.core.model import BackupRepository, RestorePhase, VolumeRecord
from cloudless.core.state.cluster_view import View


class OriginBackup(NamedTuple):
    """`event` is a noun for what has created the volume's data. The writes after `covered_until_ms` have no backup."""

    repository: BackupRepository
    event: str
    covered_until_ms: int


def list_origin_backups(view: View, volume: VolumeRecord) -> list[OriginBackup]:
    """Return the backups with the most recent data first."""
    origins = [*_find_restore_source(view, volume), *_list_other_version(view, volume)]
    return sorted(origins, key=lambda origin: origin.covered_until_ms, reverse=True)


def _find_restore_source(view: View, volume: VolumeRecord) -> Iterator[OriginBackup]:
    restore = volume.restore
    if restore is None or restore.phase is not RestorePhase.COMPLETED or restore.upgrade is not None:
        return
    source = restore.source
    repository = catalog.find_repository(view, source.namespace or volume.namespace, source.repository_id)
    if repository is None:
        return
    if any(snapshot.id == source.snapshot_id for snapshot in catalog.list_restorable(view, repository)):
        yield OriginBackup(repository, "restore", restore.ordered_at_ms)


def _list_other_version(view: View, volume: VolumeRecord) -> Iterator[OriginBackup]:
    if volume.other_version is None:
        return
    for repository in catalog.list_repositories(view, volume.namespace, volume.name):
        snapshots = catalog.list_restorable(view, repository)
        if snapshots and repository.volume_id == volume.other_version.directory_id:
            yield OriginBackup(repository, "change of version", snapshots[-1].captured_at_ms)
