"""Backups, verifications and checks across leader changes."""

import asyncio
from dataclasses import replace

import pytest

from cloudless import errors
from cloudless.adapters.grpc.operations import ABANDONED_AFTER_S
from cloudless.core import keys
from cloudless.core.backups.volumes.attempts import INTERRUPTIONS_MAX
from cloudless.core.backups.volumes.catalog import list_repositories, repository_key
from cloudless.core.model import HeldVolume, VolumeMove
from tests.harness.virtual_time import eventually, virtually
from tests.unit.coordinator.backups.volumes.backup_rig import DAY_S, KEEP_ONE, backup_rig, claim
from tests.unit.coordinator.leading import CLOCK


async def change_leaders(rig, until, term_s=10, **options):
    for _ in range(int(600 / term_s)):
        async with rig.lead(**options):
            await CLOCK.sleep(term_s)
        if until():
            return
    pytest.fail(f"no progress: {rig.repository}")


async def lose_leader_during(rig, step):
    rig.durations_s.setdefault(step, 60)
    await rig.add_target()
    await rig.enable()
    async with rig.lead():
        await eventually(lambda: step in rig.active)
        await CLOCK.sleep(3)


@pytest.mark.parametrize("new_term", [True, False])
@virtually
async def test_every_step_starts_once_although_it_outlasts_the_terms(tmp_path, new_term):
    async with backup_rig(tmp_path) as rig:
        await rig.put_volume("wal")
        await rig.put_workload(claim("data"), claim("wal"))
        await rig.add_target()
        await rig.enable("")
        rig.starts.clear()
        rig.durations_s = {"list": 25, "initialize": 25, "backup": 120, "verify": 45}

        def is_verified():
            return all(record.verification.finished_at_ms for record in list_repositories(rig.view))

        await change_leaders(rig, is_verified, save_state_s=25, new_term=new_term)
        assert (rig.starts, rig.problems) == ({"list": 2, "initialize": 2, "backup": 1, "verify": 2}, {})
        for record in list_repositories(rig.view):
            assert [(snapshot.adopted, snapshot.verified_on) for snapshot in record.snapshots] == [(False, "n2")]
            assert (record.backup.attempt, record.verification.attempt) == (None, None)


@pytest.mark.parametrize("error", ["", "the target is full"])
@virtually
async def test_outcome_waits_for_the_next_leader_and_does_not_answer_a_later_request(tmp_path, error):
    async with backup_rig(tmp_path) as rig:
        await lose_leader_during(rig, "backup")
        rig.faults = {"backup": errors.TargetFull(error)} if error else {}
        await CLOCK.sleep(100)
        await rig.call("RunVolumeBackup", volume="data")
        await rig.settle()
        assert (rig.repository.backup.error, len(rig.repository.snapshots)) == (error, 0 if error else 1)
        assert (rig.repository.backup.completed, rig.active) == (0, ["backup"])


@virtually
async def test_failed_check_command_is_remembered_while_the_next_node_verifies(tmp_path):
    async with backup_rig(tmp_path) as rig:
        await lose_leader_during(rig, "verify")
        rig.faults = {"n2": errors.BackupVerificationFailed("bad rows"), "n1": errors.InsufficientDiskSpace("full")}
        await change_leaders(rig, lambda: rig.repository.verification.error)
        assert (rig.repository.verification.error, rig.repository.snapshots[0].check_failed) == ("bad rows", True)


@pytest.mark.parametrize("step", ["list", "backup"])
@pytest.mark.parametrize("is_adopted", [True, False])
@virtually
async def test_obsolete_job_is_canceled(tmp_path, step, is_adopted):
    async with backup_rig(tmp_path) as rig:
        await lose_leader_during(rig, step)
        move = VolumeMove(order="order", node_id="n2", agent_id="disk-n2", id="moved")
        await rig.put_volume(move=None if is_adopted else move)
        async with rig.lead():
            await CLOCK.sleep(2)
            await rig.put_volume(move=move)
            await eventually(lambda: not rig.repository.backup.phase)
        assert (rig.active, rig.repository.backup.attempt, rig.repository.backup.restarts) == ([], None, 0)


@pytest.mark.parametrize("is_adopted", [True, False])
@virtually
async def test_backup_restarts_from_the_new_directory_after_a_revert_or_failover(tmp_path, is_adopted):
    async def switch_directory():
        directories = [HeldVolume(id=id, namespace="default", name="data") for id in (rig.repository.volume_id, "new")]
        await rig.put(keys.node_info("n1"), replace(rig.view.nodes["n1"].info, volumes=tuple(directories)))
        await asyncio.gather(  # A real switch writes both records in one transaction.
            rig.put(repository_key(rig.repository), replace(rig.repository, volume_id="new")), rig.put_volume(id="new")
        )

    async with backup_rig(tmp_path) as rig:
        await lose_leader_during(rig, "list")
        if is_adopted:
            await switch_directory()
        async with rig.lead():
            await CLOCK.sleep(2.5)
            if not is_adopted:
                await switch_directory()
            await eventually(lambda: rig.repository.backup.finished_at_ms, within_s=200)
        assert rig.repository.backup.error == ""
        assert [request.volumes[0].volume_id for request in rig.agents.backups] == ["new"]


@virtually
async def test_abandoned_backup_ends_and_is_repeated(tmp_path):
    async with backup_rig(tmp_path) as rig:
        rig.durations_s["backup"] = DAY_S
        await lose_leader_during(rig, "backup")
        await CLOCK.sleep(ABANDONED_AFTER_S + 1)
        assert not rig.active
        rig.durations_s.clear()
        await rig.settle()
        assert (len(rig.repository.snapshots), rig.repository.backup.restarts, rig.problems) == (1, 0, {})


@virtually
async def test_repeated_agent_restarts_are_a_problem(tmp_path):
    async with backup_rig(tmp_path) as rig:
        await lose_leader_during(rig, "backup")
        for _ in range(INTERRUPTIONS_MAX):
            assert (rig.active, rig.problems) == (["backup"], {})
            await rig.agents.operations.pop("n1").close()
            await rig.settle()
        assert "interrupted 3 times" in rig.problems["failed"].message


@virtually
async def test_unreachable_agent_fails_the_backup_even_in_short_terms(tmp_path):
    async with backup_rig(tmp_path) as rig:
        await lose_leader_during(rig, "backup")
        rig.faults["connect"] = errors.AgentUnreachable("no response")
        await change_leaders(rig, lambda: rig.repository.backup.error, term_s=3)
        assert (rig.repository.backup.error, rig.active) == ("no response", [])


@virtually
async def test_step_of_a_crashed_coordinator_is_repeated(tmp_path):
    async with backup_rig(tmp_path) as rig:
        await lose_leader_during(rig, "list")
        rig.faults[rig.repository.backup.attempt.coordinator_id] = errors.Unavailable("crashed")
        rig.durations_s.clear()
        async with rig.lead():
            await eventually(lambda: rig.repository.backup.finished_at_ms, within_s=30)
        assert (len(rig.repository.snapshots), rig.problems) == (1, {})


@virtually
async def test_pruning_waits_for_an_adopted_backup_and_does_not_starve_the_next_one(tmp_path):
    async with backup_rig(tmp_path) as rig:
        await rig.protect()
        await rig.settle(DAY_S)
        rig.durations_s = {"backup": 60, "prune": 60}
        await rig.settle(DAY_S)
        await rig.enable(**KEEP_ONE)
        await rig.settle()
        assert (rig.active, rig.repository.pruning.phase) == (["backup"], "")
        await change_leaders(rig, lambda: rig.repository.pruning.phase)
        rig.skipped_s += DAY_S
        await change_leaders(rig, lambda: len(rig.repository.snapshots) == 4)
        await change_leaders(rig, lambda: "pruning-failed" in rig.problems)
        assert "interrupted 3 times" in rig.problems["pruning-failed"].message


@virtually
async def test_crash_while_the_state_is_saved_does_not_repeat_the_backup(tmp_path):
    async with backup_rig(tmp_path) as rig:
        await rig.add_target()
        await rig.enable()
        await change_leaders(rig, lambda: rig.repository.snapshots, save_state_s=60)
        rig.faults[rig.repository.backup.attempt.coordinator_id] = errors.Unavailable("crashed")
        await change_leaders(rig, lambda: rig.repository.backup.finished_at_ms)
        assert (rig.starts["backup"], rig.problems) == (1, {})


@virtually
async def test_backup_that_fits_on_no_node_is_verified_by_reading(tmp_path):
    async with backup_rig(tmp_path) as rig:
        await lose_leader_during(rig, "verify")
        rig.faults["unpack"] = errors.InsufficientDiskSpace("the disk is full")
        await change_leaders(rig, lambda: rig.repository.verification.finished_at_ms)
        assert [request.read_only for request in rig.agents.verifications[-3:]] == [False, False, True]
        assert rig.repository.snapshots[0].verified_by_reading


@pytest.mark.parametrize("on_request", [True, False])
@virtually
async def test_long_check_completes_without_repeating_the_restore(tmp_path, on_request):
    async with backup_rig(tmp_path) as rig:
        await rig.protect(schedule="@yearly", verify_interval_s=30 * DAY_S)
        rig.starts.clear()
        rig.durations_s["check"] = 100
        if on_request:
            await rig.call("RunVolumeBackup", volume="data", verify=True)
        else:
            rig.skipped_s += 8 * DAY_S
        await change_leaders(rig, lambda: rig.repository.checked_at_ms)
        assert (rig.starts["check"], rig.starts["verify"], rig.problems) == (1, on_request, {})
