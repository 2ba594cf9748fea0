"""A backup that was found in the target is a default choice only if it is known to be complete."""

import pytest

from cloudless.client.operations.backups.volumes.backup_rows import build_row
from cloudless.coordinator.api.backups.volumes.volume_ages import add_backup_times
from cloudless.core import keys
from cloudless.core.backups.recovery.volume_sources import list_backup_warnings, select_backup
from cloudless.core.backups.restores.backup_selection import select_newest, select_readable
from cloudless.core.backups.volumes.catalog import list_repositories
from cloudless.core.backups.volumes.schedule import find_snapshot_to_verify
from cloudless.core.model import BackupPolicy
from cloudless.rpc import codec
from cloudless.rpc.v1.objects_pb2 import VolumeSnapshot
from cloudless.rpc.v1.volume_backup_pb2 import BackupRepositoryInfo
from cloudless.rpc.v1.volume_pb2 import PersistentVolume
from tests.unit.core.backups.restores.restores import RestoreStage, snapshot
from tests.unit.core.backups.restores.restores_fixtures import LOG, REF
from tests.unit.core.orchestration.volumes_fixtures import DATA

UNCONFIRMED = snapshot("new", 2_000, method="live", adopted=True, verified_at_ms=3_000)


def test_an_adopted_live_copy_does_not_hide_a_complete_backup():
    stage = RestoreStage.backed_up()
    stage.set_backups(snapshot("old", method="live"), UNCONFIRMED)
    assert select_newest(stage.view, *REF)[0].snapshot.id == "old"
    assert select_backup(stage.view, stage.volume()).snapshot.id == "old"
    assert find_snapshot_to_verify(stage.view, *list_repositories(stage.view), 4_000).id == "old"
    volume = PersistentVolume(namespace="default", id=stage.volume().id)
    add_backup_times(stage.view, [volume])
    assert (volume.last_backup_at_ms, volume.last_verified_at_ms) == (1_000, 0)
    assert build_row(BackupRepositoryInfo(), codec.to_message(UNCONFIRMED, VolumeSnapshot)).state == "UNCONFIRMED"


def test_an_adopted_live_copy_is_a_last_resort_with_a_warning():
    stage = RestoreStage.backed_up()
    stage.set_backups(UNCONFIRMED)
    assert select_backup(stage.view, stage.volume()).snapshot.id == "new"
    assert "may lack files" in select_readable(stage.view, *REF, "new", 0)[1][0]
    assert "may lack files" in stage.request(backup_id="new").warnings[0]
    assert "may lack files" in next(list_backup_warnings(stage.view, [stage.volume()]))


@pytest.mark.parametrize(
    ("method", "switched_at_ms", "selected"),
    [("postgresql", 2_500, "new"), ("freeze", 1_500, "new"), ("freeze", 2_500, "old")],
)
def test_a_backup_needs_no_volume_that_is_now_captured_separately(method, switched_at_ms, selected):
    stage = RestoreStage.backed_up((DATA, LOG))
    stage.set_backups(snapshot("old", run_id="1"), snapshot("new", 2_000, run_id="2", method=method, adopted=True))
    stage.set_backups(snapshot("old", run_id="1"), name="web.log.0")
    policy = BackupPolicy(namespace="default", volume="web.log.0", method="live", updated_at_ms=switched_at_ms)
    stage.cluster.put(keys.backup_policy("default", "web.log.0"), policy)
    assert select_newest(stage.view, *REF)[0].snapshot.id == selected
