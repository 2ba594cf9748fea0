"""A failover waits for the replay of the received log, and promotes the standby even if the replay fails."""

from dataclasses import replace

import pytest

from cloudless.core.backups.volumes.catalog import plan_repository_update
from cloudless.core.backups.volumes.replay_result import ReplayResult
from cloudless.core.model.storage.wal_archive import WalArchive, WalStream
from cloudless.core.standbys.failover import plan_failover
from cloudless.core.standbys.groups import list_group_tasks
from tests.harness.virtual_time import eventually, virtually
from tests.unit.coordinator.leading import CLOCK
from tests.unit.coordinator.standbys.protected_cluster import AUTO, MANUAL, NAME, protected_cluster
from tests.unit.core.backups.restores.restores import build_repository


class Receiver:
    """The standby's node. A replay takes ten seconds, and includes the commits up to its start."""

    def __init__(self, cluster):
        self.cluster, self.old_group = cluster, cluster.group
        self.results, self.had_writers = {}, {}
        cluster.pools.clone_and_replay = self.clone_and_replay

    async def clone_and_replay(self, disk, volume_id, snapshot_id, directory, stream):
        if directory.id not in self.cluster.pools.origins:
            self.results[directory.id] = ReplayResult(CLOCK.wall_ms())
            self.had_writers[directory.id] = bool(list_group_tasks(self.cluster.view, self.old_group))
            await CLOCK.sleep(10)
            await self.cluster.pools.clone(disk, volume_id, snapshot_id, directory)
        return self.results.get(directory.id, ReplayResult())


async def start_streaming(cluster):
    stream = WalStream(id="s1", volume_id=cluster.volume.id, node_id="n3")
    repository = replace(build_repository(cluster.volume), wal=WalArchive(streams=(stream,)))
    await cluster.commit(plan_repository_update(cluster.view, [repository], "start streaming"))


async def break_pool(cluster, unwritable_ms=0):
    cluster.broken_pools = {"n1": unwritable_ms}
    await CLOCK.sleep(1)


async def fail_over(cluster):
    await cluster.commit(plan_failover(cluster.view, "default", NAME, "order", CLOCK.wall_ms()).change)


@pytest.mark.parametrize("protection", [MANUAL, AUTO])
@virtually
async def test_a_failover_from_an_online_node_replays_the_log_after_the_task_has_exited(protection):
    async with protected_cluster(protection) as cluster:
        await start_streaming(cluster)
        receiver = Receiver(cluster)
        await break_pool(cluster, unwritable_ms=int(protection is AUTO))
        if protection is MANUAL:
            await fail_over(cluster)
        await cluster.wait_for_task("n3", within_s=60)
        assert receiver.had_writers[cluster.volume.id] is False
        assert cluster.volume.failovers[0].captured_at_ms == receiver.results[cluster.volume.id].until_ms
        assert len(receiver.results) == 1
        assert list(cluster.pools.directories["n3"]) == [cluster.volume.id]


@virtually
async def test_a_node_that_goes_offline_during_the_clone_can_commit_until_its_fence_expires():
    async with protected_cluster() as cluster:
        await start_streaming(cluster)
        receiver, cluster.pools.delay_s = Receiver(cluster), 5
        await break_pool(cluster)
        await fail_over(cluster)
        await CLOCK.sleep(2)
        await cluster.set_online("n1", False)
        killed_at_ms = CLOCK.wall_ms() + 1000 * (AUTO.stop_after_s + AUTO.stop_grace_s)
        await cluster.wait_for_task("n3", within_s=60)
        assert receiver.results[cluster.volume.id].until_ms >= killed_at_ms


@virtually
async def test_a_standby_that_cannot_be_cloned_stops_no_task():
    async with protected_cluster(MANUAL) as cluster:
        await start_streaming(cluster)
        Receiver(cluster)
        tasks, cluster.pools.failing = cluster.cluster.wanted(), {"clone"}
        await break_pool(cluster)
        await fail_over(cluster)
        await eventually(lambda: cluster.volume.switch.message == "the pool is full", within_s=60)
        assert cluster.cluster.wanted() == tasks


@pytest.mark.extended
@pytest.mark.parametrize("error", ["", "the log is damaged"])
@virtually
async def test_a_new_leader_finishes_the_replay_and_reports_the_time_of_the_data(error):
    async with protected_cluster() as cluster:
        calls = []
        await start_streaming(cluster)
        await cluster.set_online("n1", False)
        captured_at_ms = cluster.standby.captured_at_ms

        async def clone_and_replay(disk, volume_id, snapshot_id, directory, stream):
            calls.append(stream.id)
            await CLOCK.sleep(10)
            await cluster.pools.clone(disk, volume_id, snapshot_id, directory)
            return ReplayResult(0 if error else captured_at_ms + 700, error)

        cluster.pools.clone_and_replay = clone_and_replay
        await eventually(lambda: calls, within_s=60)
        await cluster.transfer_leadership()
        await cluster.wait_for_task("n3", within_s=60)
        assert calls == ["s1", "s1"]
        assert cluster.volume.failovers[0].captured_at_ms == captured_at_ms + (0 if error else 700)
        (event,) = (event for event in cluster.view.events.values() if event.kind == "VolumeFailedOver")
        assert ("damaged" in event.message) == bool(error)
