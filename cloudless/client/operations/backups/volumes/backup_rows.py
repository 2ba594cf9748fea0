"""Flatten the repositories of an API response into a list of backups with their states."""

from __future__ import annotations

from typing import NamedTuple

from cloudless.core.backups.volumes.snapshot_tags import UNSTAGED_METHODS
from cloudless.rpc.v1 import volume_backup_pb2 as pb
from cloudless.rpc.v1.objects_pb2 import BackupRepository, VolumeSnapshot

CURRENT_STATES = ("ACTIVE", "DISABLED")
"""The states of a repository that belongs to a volume's current data."""


class BackupRow(NamedTuple):
    """One backup. `data` states whether it belongs to the volume's current data, or to replaced or deleted data."""

    repository: BackupRepository
    snapshot: VolumeSnapshot
    data: str
    target_warning: str
    target_failed: bool

    @property
    def state(self) -> str:
        if self.snapshot.deleting or self.repository.deleting:
            return "DELETING"
        if self.data == "lost":
            return "LOST"
        if self.snapshot.damage:
            return "DAMAGED"
        if self.snapshot.check_failed:
            return "CHECK_FAILED"
        if self.snapshot.unrequested_at_ms or (self.snapshot.adopted and self.snapshot.method in UNSTAGED_METHODS):
            return "UNCONFIRMED"
        return "VERIFIED" if self.snapshot.verified_at_ms else "UNVERIFIED"


def build_row(info: pb.BackupRepositoryInfo, snapshot: VolumeSnapshot) -> BackupRow:
    data = "current" if info.state in CURRENT_STATES else info.state.lower()
    return BackupRow(info.repository, snapshot, data, info.target_warning, info.target_failed)


def list_backup_rows(response: pb.ListVolumeBackupsResponse) -> list[BackupRow]:
    rows = (build_row(info, snapshot) for info in response.repositories for snapshot in info.repository.snapshots)
    return sorted(rows, key=lambda row: (row.repository.namespace, row.repository.volume, row.snapshot.captured_at_ms))
