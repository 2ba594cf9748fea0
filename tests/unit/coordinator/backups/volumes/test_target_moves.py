"""The pause of a backup target, and its move to a verified copy."""

import asyncio
from contextlib import asynccontextmanager
from copy import deepcopy
from dataclasses import replace

import pytest

from cloudless.coordinator.backups.volumes.target_probe import TargetProbe
from cloudless.core import keys
from cloudless.core.backups.recovery.readiness import assess_targets
from cloudless.core.backups.recovery.state_backups import get_status, is_backup_due
from cloudless.core.backups.volumes.catalog import get_target
from cloudless.core.monitoring.cluster_problem import PLANNED
from cloudless.core.monitoring.problems.recovery_problems import find_recovery_problems
from cloudless.errors import Conflict, InvalidSpec, RepositoryLocked, TargetUnreachable
from tests.harness.virtual_time import virtually
from tests.unit.coordinator.backups.volumes.backup_rig import DAY_S, backup_rig
from tests.unit.coordinator.backups.volumes.move_steps import NEW, OLD, copy_files, delete_old_files, move, pause
from tests.unit.coordinator.leading import CLOCK

pytestmark = pytest.mark.extended


@asynccontextmanager
async def protected_rig(directory):
    async with backup_rig(directory) as rig:
        await rig.protect()
        yield rig


def read_target(rig):
    return get_target(rig.view, "offsite")


async def request_backup(rig):
    await rig.call("RunVolumeBackup", namespace="default", volume="data")


@virtually
async def test_a_complete_copy_keeps_the_history_and_receives_the_next_backup(tmp_path):
    async with protected_rig(tmp_path) as rig:
        (first,) = rig.repository.snapshots
        async with rig.lead():
            await pause(rig)
            copy_files(rig)
            response = await move(rig)
            assert response.repository_count == 1
            assert "no cluster state with the new address" in response.warnings[-1]  # The rig stores no states.
            with pytest.raises(Conflict, match=r"nothing was moved.*do not delete"):
                await move(rig)
        target = read_target(rig)
        assert (target.url, target.paused_until_ms) == (NEW, 0)
        assert is_backup_due(rig.view, get_status(rig.view, target), rig.now_ms())
        delete_old_files(rig)
        await rig.settle(DAY_S)
        assert rig.repository.snapshots[0] == first
        assert set(rig.stored_snapshots) == {snapshot.id for snapshot in rig.repository.snapshots} != {first.id}
        assert not rig.problems


@pytest.mark.parametrize("command", ["move", "add"])
@pytest.mark.parametrize(
    ("fault", "message"),
    [("stale", "lacks 1 of 2 backups"), ("data", "incomplete data files"), ("lock", "has a copied lock")],
)
@virtually
async def test_an_incomplete_copy_changes_nothing(tmp_path, command, fault, message):
    async with protected_rig(tmp_path) as rig:
        copy_files(rig)
        if fault == "stale":
            await rig.settle(DAY_S)
        elif fault == "data":
            rig.corrupted.update(rig.stored_snapshots)
        else:
            rig.faults["structure"] = RepositoryLocked("locked")
        before = read_target(rig)
        async with rig.lead():
            with pytest.raises(Conflict, match=f"volume data.*{message}"):
                await (move(rig) if command == "move" else rig.add_target(url=NEW))
        assert read_target(rig) == before


@virtually
async def test_a_stale_copy_of_a_lost_target_needs_force(tmp_path):
    async with protected_rig(tmp_path) as rig:
        copy_files(rig)
        await rig.settle(DAY_S)
        delete_old_files(rig)
        async with rig.lead():
            with pytest.raises(Conflict, match="lacks 1 of 2"):
                await move(rig)
            warnings = " ".join((await move(rig, force=True)).warnings)
        assert "lacks 1 of 2" in warnings
        assert "only with the cluster's records" in warnings
        assert [bool(snapshot.damage) for snapshot in rig.repository.snapshots][:2] == [False, True]


@pytest.mark.parametrize("error", [RepositoryLocked("locked"), TargetUnreachable("timeout")])
@virtually
async def test_force_does_not_turn_a_failed_check_into_lost_data(tmp_path, error):
    async with protected_rig(tmp_path) as rig:
        copy_files(rig)
        rig.faults["structure"] = error
        async with rig.lead():
            with pytest.raises((Conflict, TargetUnreachable), match=r"copied lock|timeout"):
                await move(rig, force=True)
        assert read_target(rig).url == OLD


@pytest.mark.parametrize("subdirectory", ["", "/copy"])
@virtually
async def test_only_add_accepts_another_name_for_the_same_storage(tmp_path, subdirectory):
    async with protected_rig(tmp_path) as rig:
        for location, stored in list(rig.storage.items()):
            rig.storage[location.replace("/bucket/prefix", f"/bucket/prefix{subdirectory}")] = stored
            rig.storage[location.replace("/bucket/prefix", f"/other/prefix{subdirectory}")] = stored
        if subdirectory:
            old_probe = next(location for location in rig.storage if location.endswith("/bucket/prefix/probe"))
            rig.storage[old_probe] = deepcopy(rig.storage[old_probe])
        async with rig.lead():
            with pytest.raises(Conflict, match="shares its storage"):
                await move(rig, NEW + subdirectory, force=True)
            assert read_target(rig).url == OLD
            (warning,) = (await rig.add_target(url=NEW + subdirectory)).warnings
        assert "could destroy the only backups" in warning
        assert read_target(rig).url == NEW + subdirectory


@pytest.mark.parametrize("accepting_command", ["move", "add"])
@pytest.mark.parametrize("risk", ["only with the cluster's records", "node n1 cannot read"])
@virtually
async def test_a_failed_read_stops_a_move_of_a_complete_copy(tmp_path, accepting_command, risk):
    async with protected_rig(tmp_path) as rig:
        copy_files(rig)
        if "n1" in risk:
            rig.faults["n1"] = TargetUnreachable("no route")
        else:
            delete_old_files(rig)
        async with rig.lead():
            with pytest.raises(Conflict, match=risk):
                await move(rig)
            assert read_target(rig).url == OLD
            response = await (move(rig, force=True) if accepting_command == "move" else rig.add_target(url=NEW))
        assert risk in response.warnings[0]
        assert read_target(rig).url == NEW


@virtually
async def test_a_node_without_backups_in_the_target_causes_only_a_warning(tmp_path):
    async with protected_rig(tmp_path) as rig:
        copy_files(rig)
        rig.faults["n2"] = TargetUnreachable("no route")
        async with rig.lead():
            assert "node n2 cannot read" in (await move(rig)).warnings[0]


@pytest.mark.parametrize("command", ["move", "add"])
@virtually
async def test_a_retry_and_the_event_have_the_warnings(tmp_path, command):
    async def send():
        options = {"request_id": "the-request"}
        return await (
            move(rig, force=True, options=options) if command == "move" else rig.add_target(url=NEW, options=options)
        )

    async with protected_rig(tmp_path) as rig:
        copy_files(rig)
        delete_old_files(rig)
        async with rig.lead():
            first, second = await send(), await send()
        assert "only with the cluster's records" in first.warnings[0]
        assert second.warnings == first.warnings
        assert first.warnings[0] in rig.list_events("BackupTargetSet")[-1]


@virtually
async def test_a_retry_succeeds_if_the_first_attempt_commits_during_its_probe(tmp_path, monkeypatch):
    options, probe = {"request_id": "the-request"}, TargetProbe.run

    async def commit_during_probe(*arguments, **named):
        monkeypatch.setattr(TargetProbe, "run", probe)
        result = await probe(*arguments, **named)
        await move(rig, options=options)
        return result

    async with protected_rig(tmp_path) as rig:
        copy_files(rig)
        monkeypatch.setattr(TargetProbe, "run", commit_during_probe)
        async with rig.lead():
            assert (await move(rig, options=options)).repository_count == 1
        assert (read_target(rig).url, read_target(rig).paused_until_ms) == (NEW, 0)


@virtually
async def test_a_canceled_attempt_does_not_end_the_pause_of_its_retry(tmp_path):
    async with protected_rig(tmp_path) as rig:
        copy_files(rig)
        rig.durations_s["structure"] = 100
        async with rig.lead():
            first = asyncio.create_task(move(rig))
            await CLOCK.sleep(30)
            retry = asyncio.create_task(move(rig))
            await CLOCK.sleep(30)
            first.cancel()
            await retry
        assert read_target(rig).url == NEW


@virtually
async def test_the_other_targets_need_a_state_with_the_new_address(tmp_path):
    async with protected_rig(tmp_path) as rig:
        await rig.add_target(name="second", url="s3://second/prefix")
        await CLOCK.sleep(1)
        status = get_status(rig.view, get_target(rig.view, "second"))
        status = replace(status, attempted_at_ms=rig.now_ms(), saved_at_ms=rig.now_ms())
        await rig.put(keys.state_backup("second"), status)
        assert not is_backup_due(rig.view, status, rig.now_ms())
        copy_files(rig)
        async with rig.lead():
            assert "target second has no cluster state" in (await move(rig)).warnings[-1]
        assert is_backup_due(rig.view, status, rig.now_ms())


@virtually
async def test_the_status_shows_a_pause_and_a_long_one_is_notified(tmp_path):
    def find_pause():
        problems = find_recovery_problems(rig.view, rig.now_ms(), restricted=True)
        return next((problem for problem in problems if problem.id == "backup-target-paused/offsite"), None)

    async with protected_rig(tmp_path) as rig:
        async with rig.lead():
            await pause(rig, 3600)
            await CLOCK.sleep(60)
        assert find_pause().reason == PLANNED
        assert "is paused until" in assess_targets(rig.view)[0].notes[0]
        rig.skipped_s += 1800
        assert find_pause().reason != PLANNED
        await pause(rig, 0)
        assert find_pause() is None


@virtually
async def test_a_pause_waits_for_the_running_backup_and_ends_by_itself(tmp_path):
    async with protected_rig(tmp_path) as rig:
        rig.durations_s["backup"] = 100
        async with rig.lead():
            await request_backup(rig)
            await CLOCK.sleep(10)
            await pause(rig, 300)
            await CLOCK.sleep(60)
        async with rig.lead():  # The next leader adopts the backup.
            await CLOCK.sleep(20)
            assert not read_target(rig).idle_since_ms
            await CLOCK.sleep(40)
            assert read_target(rig).idle_since_ms
            await request_backup(rig)
            await rig.add_target()  # New credentials do not end the pause.
            await CLOCK.sleep(150)
            assert rig.starts["backup"] == 2
            await CLOCK.sleep(60)
            assert not read_target(rig).paused_until_ms
            assert rig.starts["backup"] == 3


@virtually
async def test_a_move_fails_if_the_pause_was_interrupted(tmp_path):
    async with protected_rig(tmp_path) as rig:
        copy_files(rig)
        rig.durations_s["structure"] = 100
        async with rig.lead():
            moving = asyncio.create_task(move(rig))
            await CLOCK.sleep(60)
            await pause(rig, 0)
            await pause(rig)
            with pytest.raises(Conflict, match="its pause has ended"):
                await moving
        assert read_target(rig).url == OLD


@virtually
async def test_a_long_verification_extends_the_pause(tmp_path):
    async with protected_rig(tmp_path) as rig:
        copy_files(rig)
        rig.durations_s["structure"] = 400
        async with rig.lead():
            await move(rig)
        assert read_target(rig).url == NEW


@virtually
async def test_invalid_requests_are_refused(tmp_path):
    async with protected_rig(tmp_path) as rig:
        with pytest.raises(Conflict, match="does not contain the existing backups"):
            await move(rig)
        with pytest.raises(InvalidSpec, match="at most 6 hours"):
            await pause(rig, DAY_S)
