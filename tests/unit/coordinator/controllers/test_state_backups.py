"""The schedule and the recorded results of the backups of the cluster state in a target."""

import asyncio
from contextlib import nullcontext
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest

from cloudless.coordinator.disaster_recovery import state_backups
from cloudless.core import keys
from cloudless.core.model import BackupTargetRecord, ClusterRecord
from cloudless.core.problems.recovery_problems import find_recovery_problems
from cloudless.errors import BackupError, CorruptBackup, TargetFull
from tests.harness.virtual_time import running, virtually
from tests.unit.coordinator.leading import CLOCK, leading


class FakeUploader:
    count = 0
    error = None

    async def upload(self, target, work_dir):
        self.count += 1
        await CLOCK.sleep(2)
        if self.error:
            raise self.error


@pytest.fixture(autouse=True)
def without_disk(monkeypatch):
    monkeypatch.setattr(state_backups, "staging_directory", nullcontext)


async def set_up(cluster):
    await cluster.put(keys.backup_target("offsite"), BackupTargetRecord(name="offsite", url="/backups"))
    await cluster.replica.linearize(timeout_s=5)
    uploader = FakeUploader()
    return state_backups.StateBackups(cluster.replica, uploader, CLOCK, Path("/unused")), uploader


def list_problems(cluster):
    return [problem.id for problem in find_recovery_problems(cluster.replica.machine, restricted=False)]


@virtually
async def test_the_state_is_stored_hourly_unless_the_cluster_is_paused():
    async with leading() as cluster:
        await cluster.put(keys.CLUSTER, ClusterRecord(id="c", automation_paused=True))
        backups, uploader = await set_up(cluster)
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
        await asyncio.gather(*(backups.save("offsite", cluster.committer) for _ in range(5)))
        assert uploader.count == 2


@virtually
async def test_a_failure_is_a_problem_until_a_retry_succeeds():
    async with leading() as cluster:
        backups, uploader = await set_up(cluster)
        uploader.error = TargetFull("the target is full")
        with pytest.raises(BackupError, match="could not be stored"):
            await backups.save("offsite", cluster.committer)
        assert list_problems(cluster) == ["state-backup-failing/offsite"]
        uploader.error = None
        async with running(backups.run(1, cluster.committer)):
            await CLOCK.sleep(60)
        assert list_problems(cluster) == []


@virtually
async def test_a_damaged_upload_starts_a_check_and_another_upload(monkeypatch):
    monkeypatch.setattr(state_backups, "maintain_target", AsyncMock(side_effect=CorruptBackup("damaged")))
    async with leading() as cluster:
        backups, uploader = await set_up(cluster)
        uploader.error, uploader.repositories = CorruptBackup("damaged"), Mock()
        async with running(backups.run(1, cluster.committer)):
            await CLOCK.sleep(3)
            uploader.error = None
            await CLOCK.sleep(60)
        assert (uploader.count, list_problems(cluster)) == (2, ["state-backup-check-failed/offsite"])


@virtually
async def test_an_artifact_error_is_a_problem_but_does_not_fail_the_caller():
    async with leading() as cluster:
        backups, uploader = await set_up(cluster)
        uploader.upload = AsyncMock(return_value=BackupError("no reachable node has a copy"))
        await backups.save("offsite", cluster.committer)
        assert list_problems(cluster) == ["state-backup-failing/offsite"]
