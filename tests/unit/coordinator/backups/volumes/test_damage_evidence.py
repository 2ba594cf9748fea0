"""Backups are marked only after a conclusive check, and only a user removes a damaged backup."""

from dataclasses import replace
from unittest.mock import patch

import pytest

from cloudless import errors
from cloudless.core import keys
from cloudless.core.backups.recovery.state_backups import get_status
from cloudless.core.backups.recovery.state_checks import record_check, record_failed_check
from cloudless.core.backups.volumes.catalog import get_target, list_targets, repository_key
from cloudless.core.backups.volumes.transitions import update_snapshots
from cloudless.core.monitoring.problems.recovery_problems import find_recovery_problems
from tests.harness.virtual_time import virtually
from tests.unit.coordinator.backups.volumes.backup_rig import APPENDER, DAY_S, KEEP_ONE, WRITER, backup_rig


async def verify(rig):
    await rig.call("RunVolumeBackup", volume="data", verify=True)
    await rig.settle()


def list_marked(rig):
    return [snapshot.id for snapshot in rig.repository.snapshots if snapshot.damage]


@pytest.mark.parametrize("damage", ["corrupted", "missing"])
@virtually
async def test_a_damaged_backup_is_replaced_and_kept_until_a_user_deletes_it(tmp_path, damage):
    async with backup_rig(tmp_path) as rig:
        await rig.protect(**KEEP_ONE)
        (damaged,) = rig.stored_snapshots
        if damage == "corrupted":
            rig.corrupted.add(damaged)
        else:
            rig.storage = {path: stored for path, stored in rig.storage.items() if rig.repository.id not in path}
        await verify(rig)
        assert rig.problems["damaged"].severity == "error"
        for pause_s in (60, 30 * DAY_S):
            await rig.settle(pause_s)
            assert (list_marked(rig), rig.problems["damaged"].severity) == ([damaged], "warning")
        assert "cloudless backup delete data --damaged" in rig.problems["damaged"].fix
        assert (await rig.call("DeleteVolumeBackups", volume="data", damaged=True)).backup_count == 1
        await rig.settle()
        assert (rig.problems, list_marked(rig), damaged in rig.stored_snapshots) == ({}, [], False)
        with pytest.raises(errors.NotFound):
            await rig.call("DeleteVolumeBackups", volume="data", damaged=True)


@pytest.mark.parametrize("step", ["verify", "backup"])
@virtually
async def test_a_nodes_report_of_damage_only_causes_a_check(tmp_path, step):
    async with backup_rig(tmp_path) as rig:
        await rig.protect(verify_interval_s=0)
        rig.faults[step] = errors.CorruptBackup("a truncated read")
        await rig.settle(DAY_S)
        assert (rig.checks, list_marked(rig), rig.repository.damage) == (["1/1"], [], "")


@virtually
async def test_an_unmounted_disk_in_the_server_is_not_damage(tmp_path):
    async with backup_rig(tmp_path) as rig:
        await rig.protect()
        with patch.object(rig, "storage", {}):
            await rig.settle(8 * DAY_S)
            assert "mounted" in rig.problems["failed"].message
            assert (list_marked(rig), rig.storage) == ([], {})
        await rig.settle(60)
        assert not rig.problems


@pytest.mark.parametrize("deleting", [False, True])
@virtually
async def test_a_false_mark_in_a_stored_record_is_cleared(tmp_path, deleting):
    async with backup_rig(tmp_path) as rig:
        await rig.protect()
        before, mark = rig.repository.snapshots, "some of its data in the target is corrupted or missing"
        marked = update_snapshots(rig.repository, rig.stored_snapshots, damage=mark, deleting=deleting)
        await rig.put(repository_key(marked), replace(marked, damage="1 of 1", damaged_at_ms=rig.now_ms()))
        with pytest.raises(errors.NotFound):
            await rig.call("DeleteVolumeBackups", volume="data", damaged=True)
        await rig.settle()
        assert (rig.repository.snapshots, rig.problems) == (before, {})


@pytest.mark.parametrize("target", [{}, {"credentials": APPENDER, "append_only": True}])
@virtually
async def test_the_parts_rotate_and_an_inconclusive_check_is_repeated(tmp_path, target):
    async with backup_rig(tmp_path) as rig:
        await rig.add_target(check_parts=2, **target)
        await rig.enable()
        await rig.settle()
        rig.faults["check"] = errors.TargetUnreachable("connection lost")
        for pause_s, problems in ((7 * DAY_S, set()), (15, {"pruning-failed"})):
            await rig.settle(pause_s)
            assert set(rig.problems) == problems
        rig.faults.clear()
        for _ in range(3):
            await rig.settle(7 * DAY_S)
        assert (rig.checks, rig.problems) == (["1/2", "1/2", "1/2", "2/2", "1/2"], {})


@virtually
async def test_damage_in_an_append_only_target_is_confirmed_once(tmp_path):
    async with backup_rig(tmp_path) as rig:
        await rig.add_target(credentials=APPENDER, append_only=True)
        await rig.enable()
        await rig.settle()
        rig.corrupted.update(rig.stored_snapshots)
        await verify(rig)
        await rig.settle(DAY_S)
        assert (rig.checks, set(list_marked(rig))) == (["1/1"], rig.corrupted)
        assert "pruning credentials" in rig.problems["damaged"].fix


async def test_only_new_s3_targets_read_less_by_default(tmp_path):
    async with backup_rig(tmp_path) as rig:
        await rig.add_target()
        (target,) = list_targets(rig.view)
        await rig.put(keys.backup_target(target.name), replace(target, check_parts=0, verify_interval_s=0.0))
        assert "session token" in (await rig.add_target(credentials=WRITER | {"s3_session_token": "t"})).warnings[0]
        await rig.add_target(name="new", url="s3://another")
        await rig.add_target(name="directory", url=str(tmp_path))
        targets = (await rig.call("ListBackupTargets")).targets
        settings = {target.name: (target.check_parts, target.verify_interval_s) for target in targets}
        assert settings == {"offsite": (0, 0), "new": (12, 7 * DAY_S), "directory": (0, 0)}


@virtually
async def test_nothing_expires_while_a_policy_is_unreadable(tmp_path):
    async with backup_rig(tmp_path) as rig:
        await rig.protect(volume="", verify_interval_s=0, **KEEP_ONE)
        with patch.dict(rig.view.quarantined, {keys.backup_policy("default", "data"): None}):
            await rig.settle(8 * DAY_S)
            assert len(rig.stored_snapshots) == 2
        await rig.settle()
        assert len(rig.stored_snapshots) == 1


@virtually
async def test_the_deletion_of_damaged_states_stays_pending_until_a_check_completes_it(tmp_path):
    async with backup_rig(tmp_path) as rig:
        await rig.add_target()

        async def record(transition, result):
            status = transition(get_status(rig.view, get_target(rig.view, "offsite")), rig.now_ms(), result)
            await rig.put(keys.state_backup("offsite"), status)
            problems = find_recovery_problems(rig.view, rig.now_ms(), restricted=False)
            return status.deleting_ids, {problem.kind.removeprefix("state-backup-") for problem in problems}

        with pytest.raises(errors.NotFound):
            await rig.call("DeleteDamagedStates", target="offsite")
        assert await record(record_check, {"a"}) == ((), {"damaged"})
        assert (await rig.call("DeleteDamagedStates", target="offsite")).snapshot_count == 1
        assert await record(record_failed_check, "timeout") == (("a",), {"damaged"})
        assert await record(record_failed_check, "timeout") == (("a",), {"damaged", "check-failed"})
        assert await record(record_check, ()) == ((), set())
