"""The leader's schedule, verification, retention and error handling for volume backups."""

from dataclasses import replace

import pytest

from cloudless import errors
from cloudless.coordinator.api.backups.volumes.volume_ages import add_backup_times
from cloudless.coordinator.state.transaction_commit import commit_changes
from cloudless.core import keys
from cloudless.core.backups.volumes.catalog import find_repository, list_repositories, repository_key
from cloudless.core.model import HeldVolume, RestoreSource, VolumeMove, VolumeRestore
from cloudless.core.monitoring.doctor.finding import Severity
from cloudless.core.monitoring.doctor.problem_rules import merge_problems
from cloudless.core.monitoring.problems.problem_list import select_for_namespace
from cloudless.core.text.backup_labels import format_backup_time
from cloudless.core.volumes.moves import plan_moves
from cloudless.rpc.v1.volume_pb2 import PersistentVolume
from tests.harness.builders import build_node
from tests.harness.virtual_time import eventually, virtually
from tests.unit.coordinator.backups.volumes.backup_rig import APPENDER, DAY_S, KEEP_ONE, WRITER, backup_rig, claim
from tests.unit.coordinator.leading import CLOCK


async def list_states(rig):
    listed = await rig.call("ListVolumeBackups")
    return [(info.state, len(info.repository.snapshots)) for info in listed.repositories]


def describe_volume(rig, volume_id="default-data"):
    volume = PersistentVolume(namespace="default", name="data", id=volume_id)
    add_backup_times(rig.view, [volume])
    return volume


@virtually
async def test_first_backup_is_verified_at_once_and_later_backups_follow_the_interval(tmp_path):
    async with backup_rig(tmp_path) as rig:
        await rig.protect(verify_interval_s=30 * DAY_S)
        await rig.settle(5 * DAY_S)
        first, made_up = rig.repository.snapshots
        assert (first.verified_on, made_up.verified_on, rig.problems) == ("n2", "", {})
        volume = describe_volume(rig)
        assert (volume.last_backup_at_ms, volume.last_verified_at_ms) == (made_up.captured_at_ms, first.verified_at_ms)
        await rig.call("RunVolumeBackup", volume="data", verify=True)
        rig.faults["n2"] = errors.InsufficientDiskSpace("the disk is full")
        await rig.settle()
        assert rig.repository.snapshots[1].verified_on == "n1"


@virtually
async def test_cluster_policy_covers_later_volumes_unless_they_opt_out(tmp_path):
    async with backup_rig(tmp_path) as rig:
        await rig.add_target()
        await rig.call("DisableVolumeBackups", namespace="default", volume="data")
        async with rig.lead():
            await rig.call("EnableVolumeBackups")
            await rig.put_volume("later", "shop")
            await eventually(lambda: any(other.snapshots for other in list_repositories(rig.view)))
        assert [other.volume for other in list_repositories(rig.view)] == ["later"]


@virtually
async def test_volumes_of_one_task_are_captured_together(tmp_path):
    async with backup_rig(tmp_path) as rig:
        for name in ("wal", "db.spool.0", "cache.data.0", "cache.data.1"):
            await rig.put_volume(name)
        await rig.put_workload(claim("data"), claim("wal"))
        await rig.put_workload(name="cache")
        await rig.protect(volume="")
        groups = sorted(sorted(source.volume_name for source in call.volumes) for call in rig.agents.backups)
        assert groups == [["cache.data.0"], ["cache.data.1"], ["data", "db.spool.0", "wal"]]


@pytest.mark.parametrize(
    ("step", "error"),
    [
        ("open", errors.TargetUnreachable),
        ("open", errors.WrongKey),
        ("backup", errors.TargetFull),
        ("backup", errors.RepositoryLocked),
        ("backup", ValueError),
        ("save_state", errors.TargetFull),
    ],
)
@virtually
async def test_failure_is_reported_and_retried_with_backoff(tmp_path, step, error):
    async with backup_rig(tmp_path) as rig:
        await rig.protect()
        (earlier,) = rig.repository.snapshots
        rig.faults[step] = error("the cause")
        request = await rig.call("RunVolumeBackup", volume="data")
        for pause_s, failures in ((0, 1), (15, 2), (15, 2), (60, 3)):
            await rig.settle(pause_s)
            assert rig.repository.backup.failures == failures
            assert "the cause" in rig.problems["failed"].message
        assert rig.repository.backup.completed == request.request_number
        assert step != "open" or len(rig.agents.backups) == 1, "an unusable target must not cause a freeze"
        assert step == "save_state" or rig.repository.snapshots == (earlier,)
        rig.faults.clear()
        await rig.settle(300)
        assert (rig.problems, rig.repository.backup.error) == ({}, "")


@virtually
async def test_next_leader_repeats_an_interrupted_backup_whose_record_has_no_attempt(tmp_path):
    async with backup_rig(tmp_path) as rig:
        await rig.add_target()
        await rig.call("RunVolumeBackup", volume="data")
        async with rig.lead():
            await eventually(lambda: rig.repository.backup.phase == "uploading")
        assert rig.repository.backup.completed == 0
        interrupted = replace(rig.repository, backup=replace(rig.repository.backup, attempt=None))
        await rig.put(repository_key(interrupted), interrupted)
        await rig.settle()
        assert [(other.adopted, other.verified_on) for other in rig.repository.snapshots] == [(True, ""), (False, "n2")]
        assert (rig.repository.backup.completed, rig.repository.backup.phase) == (1, "")


@virtually
async def test_request_during_a_backup_gets_a_new_backup_and_a_repeated_request_does_not(tmp_path):
    async with backup_rig(tmp_path) as rig:
        await rig.call("RunVolumeBackup", volume="data")
        async with rig.lead():
            await eventually(lambda: rig.agents.backups)
            for _ in range(2):
                await rig.call("RunVolumeBackup", volume="data", options={"request_id": "once"})
            await eventually(lambda: rig.repository.backup.completed == 2)
        await rig.settle(2 * DAY_S)
        assert len(rig.agents.backups) == 2


@virtually
async def test_dead_node_is_the_cause_of_its_backup_problems(tmp_path):
    async with backup_rig(tmp_path) as rig:
        await rig.protect()
        await rig.set_online("n1", False)
        await rig.settle(2 * DAY_S)
        assert rig.problems["overdue"].causes == ("node-offline/n1",)
        await rig.call("RunVolumeBackup", volume="data")
        await rig.settle()
        assert rig.problems["failed"].causes == ("node-offline/n1",)
        problems = list(rig.problems.values())
        assert [select_for_namespace(problems, namespace) for namespace in ("default", "shop")] == [problems, []]
        assert [finding.severity for finding in merge_problems(problems, [])] == [Severity.TROUBLE]
        await rig.set_online("n1", True)
        await rig.settle()
        assert not rig.problems


@virtually
async def test_verified_backup_survives_failing_checks(tmp_path):
    async with backup_rig(tmp_path) as rig:
        await rig.protect(verify_interval_s=0, **KEEP_ONE)
        (verified,) = rig.stored_snapshots
        rig.faults["verify"] = errors.BackupVerificationFailed("the check command failed")
        for _ in range(3):
            await rig.settle(DAY_S)
        assert (verified in rig.stored_snapshots, set(rig.problems)) == (True, {"unverified"})
        rig.faults.clear()
        await rig.settle(DAY_S)
        assert list(rig.stored_snapshots) == [rig.repository.snapshots[-1].id]


@virtually
async def test_replacement_does_not_push_out_the_backups_of_the_old_data(tmp_path):
    async with backup_rig(tmp_path) as rig:
        await rig.protect(verify_interval_s=0, **KEEP_ONE)
        old = rig.repository
        await rig.put_volume(id="empty")
        assert not describe_volume(rig, "empty").HasField("last_backup_at_ms")
        for _ in range(3):
            await rig.settle(400 * DAY_S)
        assert await list_states(rig) == [("REPLACED", 1), ("ACTIVE", 1)]
        assert (await rig.call("DeleteVolumeBackups", volume="data", id=old.id)).backup_count == 1
        await rig.settle()
        assert await list_states(rig) == [("ACTIVE", 1)]
        assert sum(len(stored.snapshots) for stored in rig.storage.values()) == 1
        assert "VolumeBackupsDeleted" in {event.kind for event in rig.view.events.values()}


@virtually
async def test_moved_volume_keeps_its_repository(tmp_path):
    async with backup_rig(tmp_path) as rig:
        await rig.protect()
        await rig.put_volume(move=VolumeMove(order="order", node_id="n2", agent_id="disk-n2", id="moved"))
        copy = HeldVolume(id="moved", namespace="default", name="data")
        await rig.put(keys.node_info("n2"), build_node("n2", agent_id="disk-n2", volumes=(copy,)))
        cluster = rig.service.cluster
        await commit_changes(cluster.committer, cluster.replica, plan_moves(rig.view).changes)
        await rig.settle(DAY_S)
        assert await list_states(rig) == [("ACTIVE", 2)]
        assert rig.agents.backups[-1].volumes[0].volume_id == "moved"


@virtually
async def test_nothing_is_removed_while_a_restore_reads_the_repository(tmp_path):
    async with backup_rig(tmp_path) as rig:
        await rig.protect(verify_interval_s=0)
        await rig.settle(DAY_S)
        source = RestoreSource(
            repository_id=rig.repository.id, snapshot_id=rig.repository.snapshots[0].id, volume="data"
        )
        await rig.put_volume("other", restore=VolumeRestore(order="order", id="restored", source=source))
        await rig.enable(**KEEP_ONE)
        await rig.settle()
        assert source.snapshot_id in rig.stored_snapshots
        with pytest.raises(errors.Conflict, match="being restored"):
            await rig.call("DeleteVolumeBackups", volume="data", all=True)
        await rig.put_volume("other")
        await rig.settle()
        assert source.snapshot_id not in rig.stored_snapshots


@virtually
async def test_append_only_target_is_pruned_only_with_the_pruning_credentials(tmp_path):
    async with backup_rig(tmp_path) as rig:
        with pytest.raises(errors.TargetFailed, match="append-only"):
            await rig.add_target(credentials=APPENDER)
        await rig.add_target(credentials=APPENDER, append_only=True)
        await rig.enable(verify_interval_s=0, **KEEP_ONE)
        for _ in range(3):
            await rig.settle(DAY_S)
        with pytest.raises(errors.Conflict, match="append-only"):
            await rig.call("DeleteVolumeBackups", volume="data", all=True)
        del rig.stored_snapshots[rig.repository.snapshots[0].id]  # a user prunes from another machine
        await rig.settle(DAY_S)
        assert (len(rig.repository.snapshots), rig.problems) == (3, {})
        await rig.add_target(credentials=APPENDER, pruning_credentials=WRITER)
        await rig.settle()
        assert len(rig.stored_snapshots) == 1
        sent = str([*rig.agents.backups, *rig.agents.verifications])
        assert WRITER["s3_secret_access_key"] not in sent
        assert (await rig.call("RevealRecoveryKey")).recovery_key not in sent


@virtually
async def test_failed_pruning_is_reported_and_does_not_stop_backups(tmp_path):
    async with backup_rig(tmp_path) as rig:
        await rig.protect(verify_interval_s=0, **KEEP_ONE)
        rig.faults["prune"] = errors.RepositoryLocked("a stale lock")
        for _ in range(2):
            await rig.settle(DAY_S)
        assert (len(rig.stored_snapshots), set(rig.problems)) == (3, {"pruning-failed"})
        rig.faults.clear()
        await rig.settle(600)
        assert (len(rig.stored_snapshots), rig.problems) == (1, {})


@virtually
async def test_another_node_stores_the_backups_until_it_loses_its_disk(tmp_path):
    async with backup_rig(tmp_path) as rig:
        assert (await rig.enable()).volumes[0].target == "node:n2"
        await rig.settle()
        await rig.put(keys.node_info("n2"), build_node("n2", agent_id="new-disk"))
        assert not describe_volume(rig).HasField("last_backup_at_ms")
        assert "n2 no longer has their disk" in rig.problems["damaged"].message
        await rig.settle()
        assert (await list_states(rig), rig.problems) == ([("LOST", 1), ("ACTIVE", 1)], {})
        await rig.call("DisableVolumeBackups", namespace="default", volume="data")
        await rig.call("DeleteVolumeBackups", volume="data", all=True)
        await rig.settle()
        assert await list_states(rig) == []


@pytest.mark.parametrize(("drill", "hint"), [(False, "cluster resume"), (True, "on the original cluster")])
@virtually
async def test_paused_cluster_does_not_touch_the_target(tmp_path, drill, hint):
    async with backup_rig(tmp_path) as rig:
        await rig.protect()
        before = rig.repository
        cluster = replace(rig.view.cluster, automation_paused=True, drill=drill)
        await rig.put(keys.CLUSTER, cluster)
        await rig.settle(30 * DAY_S)
        assert (rig.repository, rig.problems) == (before, {})
        for request in (
            rig.add_target(),
            rig.call("RunVolumeBackup", volume="data"),
            rig.call("DeleteVolumeBackups", volume="data", all=True),
        ):
            with pytest.raises(errors.Conflict, match=hint):
                await request


@pytest.mark.parametrize("on_request", [False, True])
@virtually
async def test_damage_in_an_older_backup_is_detected(tmp_path, on_request):
    async with backup_rig(tmp_path) as rig:
        await rig.protect()
        rig.corrupted.update(rig.stored_snapshots)
        await rig.settle(DAY_S)
        if on_request:
            await rig.call("RunVolumeBackup", volume="data", verify=True)
        await rig.settle(0 if on_request else 6 * DAY_S)
        assert "1 of 2 backups contain corrupted data" in rig.problems["damaged"].message
        assert bool(rig.repository.verification.error) == on_request


@pytest.mark.parametrize("step", ["backup", "save_state"])
@virtually
async def test_backup_is_retried_when_a_stale_lock_expires(tmp_path, step):
    async with backup_rig(tmp_path) as rig:
        wrapped = errors.BackupError("the cluster state could not be stored")
        wrapped.__cause__ = errors.RepositoryLocked("locked")
        rig.faults[step] = wrapped if step == "save_state" else wrapped.__cause__
        await rig.protect(schedule="@yearly")
        expiry_ms = rig.repository.backup.finished_at_ms + 31 * 60_000
        for pause_s in (15, 60, 300, 900):
            await rig.settle(pause_s)
        assert rig.repository.backup.failures == 5
        assert f"retries by {format_backup_time(expiry_ms)}" in rig.problems["failed"].fix
        assert f"by {format_backup_time(expiry_ms)}; the backup is retried then" in rig.problems["failed"].message
        rig.faults.clear()
        await rig.settle((expiry_ms - rig.now_ms()) // 1000 + 1)
        assert not rig.problems


@virtually
async def test_lock_error_promises_no_retry_without_a_schedule(tmp_path):
    async with backup_rig(tmp_path) as rig:
        rig.faults["backup"] = errors.RepositoryLocked("locked")
        await rig.call("RunVolumeBackup", volume="data")
        await rig.settle()
        assert "run the command again then" in rig.repository.backup.error


@virtually
async def test_deletion_that_blocks_new_backups_is_an_error(tmp_path):
    async with backup_rig(tmp_path) as rig:
        await rig.protect()
        await rig.call("DeleteVolumeBackups", volume="data", all=True)
        await rig.add_target(credentials=APPENDER, append_only=True)
        await rig.settle()
        assert "no pruning credentials" in rig.problems["failed"].message
        await rig.add_target()
        await rig.settle()
        assert (rig.problems, await list_states(rig)) == ({}, [("ACTIVE", 1)])


@virtually
async def test_slow_image_upload_does_not_delay_the_other_volumes(tmp_path):
    async with backup_rig(tmp_path) as rig:
        for number in range(5):
            await rig.put_volume(f"other-{number}")
        await rig.add_target()
        await rig.enable("")
        async with rig.lead(save_state_s=3_600):
            await eventually(
                lambda: sum(len(other.snapshots) for other in list_repositories(rig.view)) == 6, within_s=60
            )
            assert not rig.repository.backup.finished_at_ms


@virtually
async def test_the_start_and_the_code_of_a_failure_are_stored(tmp_path):
    async with backup_rig(tmp_path) as rig:
        await rig.protect()
        rig.faults["open"] = errors.TargetUnreachable("the cause").with_reason("target-data-missing")
        await rig.call("RunVolumeBackup", volume="data")
        await rig.settle()
        first = rig.repository.backup
        await rig.settle(300)
        assert rig.repository.backup.failures > first.failures == 1
        expected = (first.finished_at_ms, "target-data-missing")
        assert (rig.problems["failed"].since_ms, rig.repository.backup.reason_code) == expected


@virtually
async def test_a_failure_after_a_restore_mentions_the_earlier_backups(tmp_path):
    async with backup_rig(tmp_path) as rig:
        await rig.protect()
        rig.faults["open"] = errors.TargetUnreachable("the cause")
        await rig.put_volume(id="restored")
        await rig.settle()
        problem = rig.problems["failed"]
        assert "It was made before the volume was restored" in problem.fix
        assert [(action.kind, action.name) for action in problem.actions] == [("backup-run", "data")]


@virtually
async def test_a_backup_that_a_restore_superseded_is_no_failure_after_the_undo(tmp_path):
    async with backup_rig(tmp_path) as rig:
        await rig.protect()
        original = rig.repository
        await rig.call("RunVolumeBackup", volume="data")
        await rig.put_volume(id="restored")
        await rig.settle()
        assert "replaced before the backup started" in find_repository(rig.view, "default", original.id).backup.error
        await rig.put_volume(id=original.volume_id)
        rig.durations_s["backup"] = 20
        async with rig.lead():
            await CLOCK.sleep(1)
            assert rig.problems == {}
            await CLOCK.sleep(25)
        assert len(find_repository(rig.view, "default", original.id).snapshots) == 2
