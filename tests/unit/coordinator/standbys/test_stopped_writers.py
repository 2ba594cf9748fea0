"""A shutdown moves a volume to its standby, and the lag stops growing while no task can write."""

import asyncio
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from cloudless.agent.standbys.snapshots.files import StoredSnapshot
from cloudless.agent.standbys.snapshots.final_replication import wait_for_replication
from cloudless.core import keys
from tests.harness.virtual_time import eventually, virtually
from tests.unit.coordinator.leading import CLOCK
from tests.unit.coordinator.standbys.protected_cluster import DATA, LOG, MANUAL, protected_cluster


def shut_down(cluster):
    """Stop the tasks of n1, and return the wait of its agent."""

    async def list_snapshots():
        return [StoredSnapshot(volume_id=volume_id, id=id) for volume_id, id in cluster.pools.snapshots["n1"]]

    cluster.shutting_down.add("n1")
    store = SimpleNamespace(list_snapshots=list_snapshots, lock_volume=lambda volume_id: asyncio.Lock())
    store.has_volume = cluster.pools.directories["n1"].__contains__
    return asyncio.create_task(wait_for_replication(store, cluster.group.ids, CLOCK))


@pytest.mark.extended
@virtually
@pytest.mark.parametrize("leader_changes", [False, True])
async def test_a_shutdown_moves_the_volumes_without_a_failover(leader_changes):
    async with protected_cluster(volumes=(DATA, LOG)) as cluster:
        waiting = shut_down(cluster)
        await eventually(lambda: cluster.volume.move)
        final_id = cluster.volume.move.final_snapshot_id
        if leader_changes:
            await cluster.restart_leader()
        await asyncio.wait_for(waiting, 4)
        await cluster.set_online("n1", False)
        await cluster.wait_for_task("n3", within_s=1)
        assert [cluster.pools.origins[id] for id in cluster.group.ids] == [final_id] * 2
        assert not cluster.volume.failovers
        await cluster.wait_for_standby("n2", within_s=135)


@virtually
async def test_a_shutdown_only_updates_a_standby_with_manual_failover():
    async with protected_cluster(replace(MANUAL, interval_s=600, max_lag_s=1800)) as cluster:
        cluster.pools.failing.add("transfer")
        stopped_ms, waiting = CLOCK.wall_ms(), shut_down(cluster)
        await CLOCK.sleep(10)
        assert not waiting.done()
        cluster.pools.failing.clear()
        await asyncio.wait_for(waiting, 4)
        assert cluster.standby.captured_at_ms > stopped_ms
        await cluster.set_online("n1", False)
        await CLOCK.sleep(100)
        assert (cluster.volume.node_id, cluster.status.lag_s) == ("n1", 0)


@virtually
@pytest.mark.parametrize("other", ["n2", "n3"])
@pytest.mark.parametrize("has_started", [False, True])
async def test_the_volume_stays_if_other_hosts_shut_down_too(other, has_started):
    async with protected_cluster() as cluster:
        waiting = shut_down(cluster)
        if has_started:
            await eventually(lambda: cluster.volume.move)
        cluster.shutting_down.add(other)
        await asyncio.wait_for(waiting, 10)
        assert (cluster.volume.node_id, cluster.volume.move, cluster.status.lag_s) == ("n1", None, 0)
        cluster.shutting_down.clear()
        await cluster.wait_for_task("n1")


@pytest.mark.extended
@virtually
@pytest.mark.parametrize(("writing_s", "node_id"), [(30, "n3"), (70, "n1")])
async def test_only_the_lag_before_the_stop_decides_the_failover(writing_s, node_id):
    async with protected_cluster() as cluster:
        cluster.pools.failing.add("transfer")
        await CLOCK.sleep(writing_s)
        cluster.shutting_down.add("n1")
        await CLOCK.sleep(70)
        await cluster.restart_leader()
        await CLOCK.sleep(5)
        assert writing_s < cluster.status.lag_s < writing_s + 5
        await cluster.set_online("n1", False)
        await CLOCK.sleep(40)
        assert cluster.volume.node_id == node_id


@pytest.mark.extended
@virtually
async def test_a_recorded_stop_does_not_apply_after_the_writer_has_resumed():
    async with protected_cluster() as cluster:
        cluster.pools.failing.add("transfer")
        cluster.shutting_down.add("n1")
        await CLOCK.sleep(100)
        assert cluster.standby.writer_stop is not None
        await cluster.stop_leader()
        cluster.shutting_down.clear()
        await CLOCK.sleep(5)
        await cluster.set_online("n1", False)
        status = replace(cluster.view.nodes["n1"].status, since_ms=CLOCK.wall_ms())
        await cluster.cluster.put(keys.node_status("n1"), status)
        await cluster.restart_leader()
        await CLOCK.sleep(400)
        assert "more than 60 s behind" in cluster.standby.failover_wait
        assert 105 < cluster.status.lag_s < 140  # The fence has stopped the task.
        assert cluster.standby.writer_stop is None


async def test_a_shutdown_without_pooled_volumes_does_not_access_the_pool():
    store = AsyncMock()
    await wait_for_replication(store, [], clock=None)
    assert store.mock_calls == []
