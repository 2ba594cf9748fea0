"""The schedule and the recorded results of the backups of the cluster state in a target."""

import asyncio
from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from cloudless.coordinator.backups.recovery import state_backups
from cloudless.core import keys
from cloudless.core.backups.recovery.state_backups import get_status
from cloudless.core.model import BackupTargetRecord, ClusterRecord
from cloudless.core.monitoring.problems.recovery_problems import find_recovery_problems
from cloudless.errors import BackupError, CorruptBackup, TargetFull
from tests.harness.virtual_time import running, virtually
from tests.unit.coordinator.leading import CLOCK, leading


class FakeUploader:
    count = artifact_uploads = 0
    error = artifact_error = None
    artifact_s = 600
    missing = frozenset()

    async def upload_state(self, target, work_dir):
        self.count += 1
        state = SimpleNamespace(id=f"state{self.count}", time_ms=CLOCK.wall_ms())
        await CLOCK.sleep(2)
        if self.error:
            raise self.error
        return state, self.missing

    async def upload_artifacts(self, target, missing, work_dir, on_stored):
        for key in missing:
            self.artifact_uploads += 1
            if self.artifact_error:
                raise self.artifact_error
            await CLOCK.sleep(self.artifact_s)
            self.missing = self.missing - {key}
            await on_stored(key)


@pytest.fixture(autouse=True)
def without_disk(monkeypatch):
    monkeypatch.setattr(state_backups, "staging_directory", nullcontext)


async def set_up(cluster, level="0.15", **flags):
    await cluster.put(keys.CLUSTER, ClusterRecord(id="c", feature_level=level, **flags))
    target = BackupTargetRecord(name="offsite", url="/backups", created_at_ms=CLOCK.wall_ms())
    await cluster.put(keys.backup_target("offsite"), target)
    await cluster.replica.linearize(timeout_s=5)
    uploader = FakeUploader()
    return build_controller(cluster, uploader), uploader


def build_controller(cluster, uploader):
    return state_backups.StateBackups(cluster.replica, cluster.committer, uploader, CLOCK, Path("/unused"))


def read_status(cluster):
    return get_status(cluster.replica.machine, BackupTargetRecord(name="offsite", url="/backups"))


def list_problems(cluster, after_minutes=0):
    now_ms = CLOCK.wall_ms() + after_minutes * 60_000
    return [problem.id for problem in find_recovery_problems(cluster.replica.machine, now_ms, restricted=False)]


@virtually
async def test_the_state_is_stored_hourly_unless_the_cluster_is_paused():
    async with leading() as cluster:
        backups, uploader = await set_up(cluster, automation_paused=True)
        async with running(backups.run(1, cluster.committer)):
            await CLOCK.sleep(60)
            assert uploader.count == 0
            await cluster.put(keys.CLUSTER, ClusterRecord(id="c"))
            await CLOCK.sleep(3700)
        assert uploader.count == 2


@virtually
async def test_callers_share_only_an_upload_that_started_after_their_call():
    async with leading() as cluster:
        backups, uploader = await set_up(cluster)
        first = asyncio.create_task(backups.save("offsite"))
        await CLOCK.sleep(1)
        await asyncio.gather(first, *(backups.save("offsite") for _ in range(5)))
        assert uploader.count == 2


@virtually
async def test_a_waiting_save_keeps_the_target_busy_and_never_writes_to_an_idle_target():
    async with leading() as cluster:
        backups, uploader = await set_up(cluster)
        first = asyncio.create_task(backups.save("offsite"))
        await asyncio.sleep(0)
        assert backups.is_busy("offsite")
        await CLOCK.sleep(1)
        second = asyncio.create_task(backups.save("offsite"))
        idle = BackupTargetRecord(name="offsite", url="/backups", paused_until_ms=2, idle_since_ms=1)
        await cluster.put(keys.backup_target("offsite"), idle)
        _, error = await asyncio.gather(first, second, return_exceptions=True)
        assert isinstance(error, BackupError)
        assert uploader.count == 1


@virtually
async def test_a_failure_is_a_problem_until_a_retry_succeeds():
    async with leading() as cluster:
        backups, uploader = await set_up(cluster)
        uploader.error = TargetFull("the target is full")
        with pytest.raises(BackupError, match="could not be stored"):
            await backups.save("offsite")
        assert list_problems(cluster) == ["state-backup-failing/offsite"]
        uploader.error = None
        async with running(backups.run(1, cluster.committer)):
            await CLOCK.sleep(60)
        assert list_problems(cluster) == []


@virtually
async def test_a_damaged_upload_starts_a_check_and_another_upload(monkeypatch):
    monkeypatch.setattr(state_backups, "maintain_target", AsyncMock(return_value=frozenset({"state1"})))
    async with leading() as cluster:
        backups, uploader = await set_up(cluster)
        uploader.error, uploader.repositories = CorruptBackup("damaged"), Mock()
        async with running(backups.run(1, cluster.committer)):
            await CLOCK.sleep(3)
            uploader.error = None
            await CLOCK.sleep(60)
        assert (uploader.count, list_problems(cluster)) == (2, ["state-backup-damaged/offsite"])


@pytest.mark.parametrize("level", ["0.14", "0.15"])
@virtually
async def test_an_artifact_error_is_a_problem_but_does_not_fail_the_caller(level):
    async with leading() as cluster:
        backups, uploader = await set_up(cluster, level)
        uploader.missing, uploader.artifact_error = {"shop/a"}, BackupError("no reachable node has a copy")
        await backups.save("offsite")
        async with running(backups.run(1, cluster.committer)):
            await CLOCK.sleep(10)
            assert list_problems(cluster) == ["state-backup-failing/offsite"]
            assert read_status(cluster).missing_artifacts
            assert read_status(cluster).failed_artifacts == (("shop/a",) if level == "0.15" else ())
            uploader.artifact_error = None
            await CLOCK.sleep(700)
        assert not read_status(cluster).failed_artifacts
        assert (list_problems(cluster), uploader.missing) == ([], set())


@virtually
async def test_states_are_stored_during_a_slow_upload_of_artifacts():
    async with leading() as cluster:
        backups, uploader = await set_up(cluster)
        uploader.missing = {"shop/a"}
        async with running(backups.run(1, cluster.committer)):
            await CLOCK.sleep(60)
            await backups.save("offsite")
            assert (read_status(cluster).snapshot_id, read_status(cluster).missing_artifacts) == ("state2", ("shop/a",))
            assert (list_problems(cluster), list_problems(cluster, 30)) == ([], ["state-backup-incomplete/offsite"])
            await CLOCK.sleep(600)
        assert (uploader.artifact_uploads, list_problems(cluster, 30)) == (1, [])


@pytest.mark.parametrize(("crashes", "uploads"), [(False, 1), (True, 2)])
@virtually
async def test_a_new_leader_repeats_an_upload_only_if_its_coordinator_has_stopped(crashes, uploads):
    async with leading() as cluster:
        first, uploader = await set_up(cluster)
        controllers = [first, build_controller(cluster, uploader)]
        uploader.missing, uploader.artifact_s = {"shop/a"}, 120
        for term in range(25):
            async with running(controllers[term % 2].run(term, cluster.committer)):
                await CLOCK.sleep(10)
            if crashes and term == 0:
                await first.close()
        assert (uploader.count, uploader.artifact_uploads, read_status(cluster).missing_artifacts) == (1, uploads, ())


@virtually
async def test_a_missing_or_old_state_is_a_problem_without_any_error():
    async with leading() as cluster:
        backups, _ = await set_up(cluster)
        assert (list_problems(cluster, 4), list_problems(cluster, 5)) == ([], ["state-backup-overdue/offsite"])
        await backups.save("offsite")
        assert (list_problems(cluster, 179), list_problems(cluster, 180)) == ([], ["state-backup-overdue/offsite"])


@virtually
async def test_a_resumed_cluster_gets_time_for_its_first_upload():
    async with leading() as cluster:
        await set_up(cluster, resumed_at_ms=CLOCK.wall_ms() + 60 * 60_000)
        assert (list_problems(cluster, 64), list_problems(cluster, 65)) == ([], ["state-backup-overdue/offsite"])


@pytest.mark.parametrize("added", [frozenset(), frozenset({"shop/new"})])
@virtually
async def test_a_state_that_is_uploaded_together_with_the_images_delays_nothing(added):
    async with leading() as cluster:
        backups, uploader = await set_up(cluster)
        uploader.missing, uploader.artifact_s = frozenset({"shop/a", "shop/b"}), 3
        upload_state = uploader.upload_state

        async def list_early(target, work_dir):
            missing = uploader.missing = uploader.missing | added
            state, _ = await upload_state(target, work_dir)
            return state, missing

        async with running(backups.run(1, cluster.committer)):
            await CLOCK.sleep(4)
            uploader.upload_state = list_early
            await backups.save("offsite")
            await CLOCK.sleep(10)
            assert not read_status(cluster).missing_artifacts
        assert (uploader.count, uploader.artifact_uploads) == (2, 2 + len(added))


@pytest.mark.parametrize(("url", "generation"), [("/elsewhere", 0), ("/backups", 1)])
@virtually
async def test_an_image_in_a_former_repository_is_still_missing(monkeypatch, url, generation):
    async with leading() as cluster:
        backups, uploader = await set_up(cluster)
        uploader.missing, uploader.artifact_s = frozenset({"shop/a"}), 3
        target = BackupTargetRecord(name="offsite", url=url, created_at_ms=CLOCK.wall_ms())

        async def list_new_repository(target, work_dir):
            await CLOCK.sleep(2)
            monkeypatch.setattr(state_backups.catalog, "get_generation", lambda view: generation)
            return SimpleNamespace(id="new", time_ms=CLOCK.wall_ms()), {"shop/a"}

        async with running(backups.run(1, cluster.committer)):
            await CLOCK.sleep(4)
        await cluster.put(keys.backup_target("offsite"), target)
        await cluster.replica.linearize(timeout_s=5)
        uploader.upload_state = list_new_repository
        await backups.save("offsite")
        assert uploader.artifact_uploads == 1
        assert get_status(cluster.replica.machine, target).missing_artifacts == ("shop/a",)
