"""The summary promises only the restores that would work now, and denies no backup that exists."""

from dataclasses import replace

import pytest

from cloudless.cli.output.volume_backup_views import describe_periods
from cloudless.coordinator.api.backups.volumes.backups import _describe_repository
from cloudless.coordinator.api.backups.volumes.volume_ages import add_backup_times
from cloudless.core import keys, model
from cloudless.core.backups.restores.point_in_time import select_point
from cloudless.core.backups.volumes.catalog import list_repositories, repository_key
from cloudless.core.backups.volumes.schedule import compute_next_verification_ms
from cloudless.core.backups.volumes.transitions import mark_verified
from cloudless.core.model.storage.data_upgrade import OtherVersion
from cloudless.core.model.storage.wal_archive import WalArchive, WalStream
from cloudless.rpc.v1.volume_backup_pb2 import ListVolumeBackupsResponse
from cloudless.rpc.v1.volume_pb2 import PersistentVolume
from tests.unit.core.monitoring.what_if.scenario import NOW_MS
from tests.unit.core.protection.project import SAVED_MS, Project

ERROR = "cannot use the archived log: the image does not contain PostgreSQL 15"
FIRST = model.VolumeSnapshot(id="s1", captured_at_ms=9_000_000, verified_at_ms=9_001_000)
SECOND = model.VolumeSnapshot(id="s2", captured_at_ms=SAVED_MS)
SOURCE = model.RestoreSource(repository_id="r1", snapshot_id="s1", volume="data", wal_stream_id="w1")
RESTORE = model.VolumeRestore(order="o1", id="new", source=SOURCE, ordered_at_ms=NOW_MS - 9_000)


class StreamedProject(Project):
    def __init__(self):
        super().__init__()
        self.add_database(executor=model.ExecutorKind.DOCKER, image="postgres:18").back_up()
        self.inherit(wal_window_s=3600, wal_volumes=("data",))
        self.put(keys.backup_policy("", ""), model.BackupPolicy(enabled=True, verify_interval_s=86_400))
        stream = WalStream(id="w1", volume_id=self.volume.id, node_id="h2", archived_until_ms=NOW_MS - 23_000)
        verification = model.BackupOperation(finished_at_ms=FIRST.verified_at_ms)
        self.update(snapshots=(FIRST, SECOND), wal=WalArchive(streams=(stream,)), verification=verification)

    @property
    def repository(self):
        return list_repositories(self.machine)[0]

    def update(self, **fields):
        self.put(repository_key(self.repository), replace(self.repository, **fields))

    def update_volume(self, **fields):
        self.put(keys.volume("default", "data"), replace(self.volume, **fields))

    def fail_restore(self, message=ERROR):
        self.update_volume(restore=replace(RESTORE, phase=model.RestorePhase.FAILED, message=message))

    def fail_failover(self, **fields):
        switch = model.VolumeSwitch(
            order="o2",
            id=self.volume.id,
            kind=model.SwitchKind.FAILOVER,
            phase=model.SwitchPhase.COMPLETED,
            ordered_at_ms=NOW_MS - 9_000,
            replay_error=ERROR,
        )
        self.update_volume(switch=replace(switch, **fields))

    def fail_verification(self, error=ERROR, failures=1):
        self.update(verification=model.BackupOperation(error=error, failures=failures))

    def verify(self, snapshot_id, **fields):
        verified = mark_verified(self.repository, snapshot_id, "h1", NOW_MS, **fields)
        self.update(snapshots=verified.snapshots, verification=model.BackupOperation(finished_at_ms=NOW_MS))

    def list_promised_starts(self):
        details = self.summarize().failures[-1].details
        return [line.split(" from ")[1].split()[0][11:] for line in details if "any second" in line]


@pytest.mark.parametrize(
    "fail", [StreamedProject.fail_restore, StreamedProject.fail_failover, StreamedProject.fail_verification]
)
def test_a_failed_replay_withdraws_the_period_until_a_replay_succeeds(fail):
    project = StreamedProject()
    project.protect()
    assert project.list_promised_starts() == ["02:30:00Z"]
    fail(project)
    assert project.list_promised_starts() == []
    assert project.survives("all-hosts").startswith("partly: the log of volume data cannot be replayed")
    assert any("no point-in-time recovery" in line and ERROR in line for line in project.summarize().unprotected)
    assert "less than a second" not in str(project.summarize())
    assert select_point(project.machine, "default", "data", 9_100_000, NOW_MS).source.wal_stream_id == "w1"
    project.verify("s1")
    assert project.list_promised_starts() == ["02:30:00Z"]


def test_a_failed_restore_causes_a_verification_that_confirms_only_what_it_has_replayed():
    project = StreamedProject()
    project.fail_restore()
    policy = model.BackupPolicy(verify_interval_s=86_400)
    assert compute_next_verification_ms(project.machine, project.repository, policy, NOW_MS) <= NOW_MS
    project.verify("s2", by_reading=True)
    assert project.list_promised_starts() == []
    project.verify("s2")
    assert project.list_promised_starts() == ["02:38:20Z"]
    assert compute_next_verification_ms(project.machine, project.repository, policy, NOW_MS) > NOW_MS


def test_the_period_after_a_failed_failover_is_promised_only_after_its_own_replay():
    project = StreamedProject()
    (stream,) = project.repository.wal.streams
    ended = replace(stream, volume_id="old", end_reason="replaced", archived_until_ms=SAVED_MS - 2_000)
    following = replace(stream, id="w2", started_at_ms=SAVED_MS)
    project.update(wal=WalArchive(streams=(ended, following)))
    project.fail_failover(ordered_at_ms=SAVED_MS - 1_000)
    assert project.list_promised_starts() == []
    project.verify("s2")
    assert project.list_promised_starts() == ["02:38:20Z"]
    assert len(_describe_repository(project.machine, project.repository, None, NOW_MS).withdrawn_periods) == 1


def test_a_later_restore_gives_the_period_back():
    project = StreamedProject()
    project.fail_failover()
    completed = replace(RESTORE, phase=model.RestorePhase.COMPLETED, ordered_at_ms=NOW_MS - 1_000)
    project.put(keys.volume("default", "copy"), replace(project.volume, name="copy", id="c", restore=completed))
    assert project.list_promised_starts() == ["02:30:00Z"]


def test_the_status_lists_a_withdrawn_period_separately():
    project = StreamedProject()
    project.fail_verification()
    info = _describe_repository(project.machine, project.repository, None, NOW_MS)
    assert not info.restorable_periods
    _, heading, period, _ = describe_periods(ListVolumeBackupsResponse(repositories=[info]))
    assert ("may fail" in heading, "02:30:00Z to" in period) == (True, True)


def test_other_errors_withdraw_a_period_only_if_they_may_hide_a_failed_replay():
    project = StreamedProject()
    project.fail_restore("the restore was canceled")
    project.fail_verification("node h2 does not respond")
    assert project.list_promised_starts() == ["02:30:00Z"]
    project.fail_verification("node h2 does not respond", failures=2)
    assert project.list_promised_starts() == []


def test_an_unconfirmed_backup_in_place_is_no_base():
    project = StreamedProject()
    project.update(snapshots=(FIRST, replace(SECOND, method="in-place", adopted=True)))
    assert select_point(project.machine, "default", "data", SAVED_MS + 1, NOW_MS).source.snapshot_id == "s1"


def test_the_setup_includes_the_first_replay_and_reports_a_lack_of_space_for_it():
    project = StreamedProject()
    project.update(snapshots=(SECOND,))
    assert project.summarize().pending_streams == ("data",)
    project.verify("s2", by_reading=True)
    assert project.summarize().pending_streams == ()
    assert any("a restore needs that space" in line for line in project.summarize().unprotected)


@pytest.mark.parametrize(
    ("fields", "outcome", "reason"),
    [
        ({"restore": replace(RESTORE, phase=model.RestorePhase.COMPLETED)}, "restore", "predates the volume's restore"),
        ({"other_version": OtherVersion(workload="db", directory_id="old")}, "restore", "change of version"),
        ({}, "lost", "only backups from before the volume was replaced"),
    ],
)
def test_the_backups_of_earlier_data_are_not_called_missing(fields, outcome, reason):
    project = StreamedProject()
    project.update(volume_id="old")
    project.update_volume(**fields)
    assert [volume.outcome for volume in project.lose("h1").volumes] == [outcome]
    assert reason in " ".join(project.summarize().failures[1].details)
    volume = PersistentVolume(namespace="default", name="data", id=project.volume.id)
    add_backup_times(project.machine, [volume])
    assert (volume.backup_target, volume.last_backup_at_ms) == ("shop" if outcome == "restore" else "", 0)
