"""What coordinators answer about the schedule of backups: one that could only fail is refused."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from typing import Any
from uuid import uuid4

import pytest

from cloudless.coordinator.api.backups.state import BackupHandlers
from cloudless.coordinator.api.state_access import StateAccess
from cloudless.coordinator.backups.state.backups import BackupCreator
from cloudless.coordinator.state.expiry_leases import RecordLeases, RollingLease
from cloudless.core.backups.state import find_settings
from cloudless.errors import BackupError
from cloudless.rpc.v1 import backup_pb2 as pb
from cloudless.rpc.v1.objects_pb2 import BackupSettings
from tests.unit.coordinator.leading import CLOCK, Cluster, leading


def backups_of(cluster: Cluster, data_dir: Path, key_file: Path | None) -> BackupHandlers:
    """Return the handlers of a coordinator with this key file, and without an etcd: no backup is made."""
    leases = RecordLeases(RollingLease(cluster.store, CLOCK), RollingLease(cluster.store, CLOCK))
    ids = SimpleNamespace(new=lambda: uuid4().hex)
    settings: Any = SimpleNamespace(data_dir=data_dir, backup_key_file=key_file)
    no_etcd: Any = None
    maker = BackupCreator(settings, no_etcd, cluster.replica, no_etcd, CLOCK, no_etcd, "0")
    return BackupHandlers(StateAccess("c1", cluster.replica, cluster.committer, leases, CLOCK, ids), maker)


def schedule(target: str, *, enabled: bool = True) -> pb.SetBackupScheduleRequest:
    return pb.SetBackupScheduleRequest(
        settings=BackupSettings(enabled=enabled, interval_s=3600, target=target, keep_last=1, verify=True)
    )


async def test_a_schedule_whose_backups_would_all_fail_for_want_of_a_key_is_refused(tmp_path: Path) -> None:
    async with leading() as cluster:
        without = backups_of(cluster, tmp_path, None)
        with pytest.raises(BackupError, match="must be encrypted") as refused:
            await without.SetBackupSchedule(schedule("/there"), None)
        assert "CLOUDLESS_BACKUP_KEY_FILE" in refused.value.hint
        assert find_settings(cluster.replica.machine) is None
        await without.SetBackupSchedule(schedule("/there", enabled=False), None)
        await without.SetBackupSchedule(schedule(""), None)
        key_file = tmp_path / "backup.key"
        with pytest.raises(BackupError, match="cannot be read"):
            await backups_of(cluster, tmp_path, key_file).SetBackupSchedule(schedule("/there"), None)
        key_file.write_text("a passphrase\n")
        await backups_of(cluster, tmp_path, key_file).SetBackupSchedule(schedule("/there"), None)
        kept = find_settings(cluster.replica.machine)
        assert kept is not None
        assert kept.target == "/there"
        events = [event.message for event in cluster.replica.machine.events.values()]
        assert events == [
            "off",
            "backups (tested) are written to the leader's data directory every 60 min; "
            "retention: last 1, 0 daily, 0 weekly",
            "backups (tested) are written to /there every 60 min; retention: last 1, 0 daily, 0 weekly",
        ]
