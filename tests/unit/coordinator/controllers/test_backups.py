"""The leader creates backups when they are due and records the results, so that a new leader can continue."""

from __future__ import annotations

import asyncio

import pytest

from cloudless.coordinator.backups.state.backups import BackupResult, DigestRecorder
from cloudless.coordinator.controllers.state_backups import BackupController
from cloudless.coordinator.state.expiry_leases import RollingLease
from cloudless.core import keys
from cloudless.core.backups.state import find_status
from cloudless.core.model import BackupSettings, BackupStatus, ClusterRecord, NodeSpec
from cloudless.core.monitoring.problems.backup_problems import find_backup_problems
from cloudless.core.monitoring.problems.coordinator_problems import Observations
from cloudless.errors import CorruptBackup, Unavailable
from tests.harness.virtual_time import eventually, running, virtually
from tests.unit.coordinator.controllers.backups_fixtures import MANIFEST
from tests.unit.coordinator.controllers.controllers_fixtures import Numbered
from tests.unit.coordinator.leading import CLOCK, Cluster, leading

TERM = 1
EVERY_S = 100


class FakeMaker:
    """Creates a backup instantly, or fails as configured."""

    def __init__(self) -> None:
        self.made_at_s: list[float] = []
        self.tried = 0
        self.fails_with: Exception | None = None
        self.damage = ""

    async def check_newest(self, settings: BackupSettings) -> str:
        return self.damage

    async def store(self, settings: BackupSettings) -> BackupResult:
        self.tried += 1
        await CLOCK.sleep(0.01)
        if self.fails_with is not None:
            raise self.fails_with
        self.made_at_s.append(CLOCK.monotonic_s())
        return BackupResult(f"backup-{self.tried}", "/there", 1000, MANIFEST, True, 10, ())


def controller_of(cluster: Cluster, maker: FakeMaker, own_id: str = "own") -> BackupController:
    events = RollingLease(cluster.store, CLOCK, kept_s=3600)
    return BackupController(own_id, maker, cluster.replica, events, CLOCK, Numbered())


async def named_cluster(cluster: Cluster) -> None:
    await cluster.put(keys.CLUSTER, ClusterRecord(id="c1", created_at_ms=CLOCK.wall_ms()))
    await cluster.put(keys.backup_settings(), BackupSettings(interval_s=EVERY_S))


def status_of(cluster: Cluster) -> BackupStatus:
    return find_status(cluster.replica.machine) or BackupStatus()


def problems_of(cluster: Cluster) -> list[tuple[str, str]]:
    problems = find_backup_problems(cluster.replica.machine, Observations(), CLOCK.wall_ms())
    return [(problem.kind, problem.message) for problem in problems]


def kinds(cluster: Cluster) -> list[str]:
    return [event.kind for event in cluster.replica.machine.events.values()]


@virtually
async def test_a_backup_is_created_and_reported_each_interval() -> None:
    async with leading() as cluster:
        maker = FakeMaker()
        await named_cluster(cluster)
        async with running(controller_of(cluster, maker).run(TERM, cluster.committer)):
            await asyncio.sleep(3.5 * EVERY_S)
            assert len(maker.made_at_s) == 3
            status = status_of(cluster)
            assert (status.last_name, status.last_revision, status.verified, status.encrypted) == (
                "backup-3",
                5,
                True,
                True,
            )
            assert (status.last_coordinator_id, status.failures_in_a_row) == ("own", 0)
            assert set(kinds(cluster)) == {"BackupSaved"}


@virtually
async def test_a_new_leader_continues_the_schedule() -> None:
    async with leading() as cluster:
        maker = FakeMaker()
        await named_cluster(cluster)
        async with running(controller_of(cluster, maker).run(TERM, cluster.committer)):
            await eventually(lambda: status_of(cluster).last_name == "backup-1", within_s=2 * EVERY_S)
        async with running(controller_of(cluster, maker, "other").run(TERM, cluster.committer)):
            await asyncio.sleep(0.9 * EVERY_S)
            assert maker.tried == 1
            await eventually(lambda: status_of(cluster).last_coordinator_id == "other", within_s=EVERY_S)


@pytest.mark.extended
@pytest.mark.parametrize("error", [CorruptBackup("damaged"), Unavailable("not now"), OSError(28, "No space left")])
@virtually
async def test_failures_are_reported_and_retried_with_backoff(error: Exception) -> None:
    async with leading() as cluster:
        maker = FakeMaker()
        maker.fails_with = error
        await named_cluster(cluster)
        await cluster.put(keys.backup_settings(), BackupSettings(interval_s=3600))
        async with running(controller_of(cluster, maker).run(TERM, cluster.committer)):
            await asyncio.sleep(600 + 60 + 120 + 240 + 10)
            assert status_of(cluster).failures_in_a_row == maker.tried == 4
            assert str(error.args[-1]) in status_of(cluster).last_error
            assert set(kinds(cluster)) == {"BackupFailed"}
            maker.fails_with = None
            await eventually(lambda: status_of(cluster).failures_in_a_row == 0, within_s=3600)
            assert status_of(cluster).last_success_at_ms > status_of(cluster).last_failure_at_ms


@virtually
async def test_damage_to_the_newest_backup_is_reported_until_a_later_backup_is_intact() -> None:
    async with leading() as cluster:
        maker = FakeMaker()
        await named_cluster(cluster)
        async with running(controller_of(cluster, maker).run(TERM, cluster.committer)):
            await eventually(lambda: maker.tried == 1, within_s=2 * EVERY_S)
            maker.damage = "backup-1 was found damaged"
            await eventually(lambda: status_of(cluster).last_name == "backup-2", within_s=2 * EVERY_S)
            assert kinds(cluster).count("BackupDamaged") == 1
            assert problems_of(cluster) == [("backup-damaged", maker.damage)]
            maker.damage = ""
            await eventually(lambda: status_of(cluster).last_name == "backup-3", within_s=2 * EVERY_S)
            assert problems_of(cluster) == []


@pytest.mark.extended
@virtually
async def test_a_missing_backup_is_replaced_ten_minutes_after_it_was_created() -> None:
    async with leading() as cluster:
        maker, events = FakeMaker(), RollingLease(cluster.store, CLOCK, kept_s=3600)
        await named_cluster(cluster)
        await cluster.put(keys.backup_settings(), BackupSettings(interval_s=86_400))
        controller = BackupController(
            "own", maker, cluster.replica, events, CLOCK, Numbered(), lambda: status_of(cluster).last_name == "backup-1"
        )
        async with running(controller.run(TERM, cluster.committer)):
            await asyncio.sleep(7200)
        first_s, second_s = maker.made_at_s
        assert second_s - first_s == pytest.approx(600, abs=1)


@pytest.mark.extended
@virtually
async def test_changed_settings_take_effect_immediately() -> None:
    async with leading() as cluster:
        maker = FakeMaker()
        await named_cluster(cluster)
        await cluster.put(keys.backup_settings(), BackupSettings(enabled=False))
        async with running(controller_of(cluster, maker).run(TERM, cluster.committer)):
            await asyncio.sleep(7200)
            assert maker.tried == 0
            await cluster.put(keys.backup_settings(), BackupSettings(interval_s=3600))
            await eventually(lambda: maker.tried == 1, within_s=10)


@virtually
async def test_the_tape_knows_the_digest_of_each_revision_it_saw() -> None:
    async with leading() as cluster:
        await cluster.put(keys.node_spec("n0"), NodeSpec())
        with DigestRecorder(cluster.replica) as tape:
            seen = {}
            for number in range(5):
                revision = await cluster.put(keys.node_spec(f"n{number}"), NodeSpec(cordoned=bool(number)))
                await cluster.replica.wait_for(revision, timeout_s=1)
                seen[revision] = cluster.replica.machine.digest
            assert {revision: tape.find(revision) for revision in seen} == seen
            for unknown in (0, max(seen) + 1):
                with pytest.raises(Unavailable):
                    tape.find(unknown)
