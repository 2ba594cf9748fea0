"""Replication and failover make progress although the leader keeps changing."""

from types import SimpleNamespace

import pytest

from cloudless.coordinator.controllers.node_liveness import LivenessController
from cloudless.core import keys
from cloudless.core.model import NodeSpec
from tests.harness.virtual_time import eventually, running, virtually
from tests.unit.coordinator.leading import CLOCK
from tests.unit.coordinator.standbys.protected_cluster import AUTO, DATA, LOG, protected_cluster


async def keep_changing(change_leader):
    while True:
        await CLOCK.sleep(10)
        await change_leader()


@virtually
async def test_a_first_copy_outlasts_many_terms_and_is_recorded_with_its_true_age():
    async with protected_cluster(None, volumes=(DATA, LOG)) as cluster, running(keep_changing(cluster.restart_leader)):
        cluster.pools.delay_s = 60
        await cluster.protect(AUTO)
        await cluster.wait_for_standby("n3", within_s=140)
        assert cluster.standby.snapshot_id == min(id for _, _, id in cluster.pools.transfer_ends_s)
        assert cluster.standby.age_ms == pytest.approx(120_000, abs=500)


@virtually
async def test_a_transfer_that_ended_without_a_leader_is_recorded_with_its_true_age():
    async with protected_cluster() as cluster:
        cluster.pools.delay_s, previous_id = 5, cluster.standby.snapshot_id
        await eventually(lambda: len(cluster.pools.snapshots["n1"]) == 2, within_s=15)
        await cluster.stop_leader()
        await CLOCK.sleep(100)
        await cluster.restart_leader()
        await eventually(lambda: cluster.standby.snapshot_id != previous_id, within_s=1)
        assert cluster.standby.age_ms >= 100_000


@virtually
async def test_the_lag_stays_within_its_limit_if_each_transfer_outlasts_a_term():
    async with protected_cluster() as cluster, running(keep_changing(cluster.restart_leader)):
        cluster.pools.delay_s = 15
        for _ in range(100):
            await CLOCK.sleep(1)
            assert cluster.status.lag_s < 35


@pytest.mark.extended
@virtually
@pytest.mark.parametrize("fault", ["offline", "cordoned"])
async def test_an_unusable_standby_is_replaced(fault):
    async with protected_cluster() as cluster, running(keep_changing(cluster.transfer_leadership)):
        await cluster.set_online("n3", fault != "offline")
        await cluster.cluster.put(keys.node_spec("n3"), NodeSpec(cordoned=fault == "cordoned"))
        await CLOCK.sleep(115)
        assert not cluster.pools.snapshots["n2"]
        cluster.pools.delay_s = 25
        await cluster.wait_for_standby("n2", within_s=80)


@virtually
async def test_short_terms_restart_neither_the_node_timeout_nor_the_wait_for_the_fence():
    async with protected_cluster() as cluster:
        cluster.pools.offline.add("n1")
        for term in range(10):
            assert term > 8 or cluster.volume.node_id == "n1"
            await cluster.transfer_leadership()
            liveness = LivenessController(cluster.cluster.replica, cluster.heartbeats, CLOCK, 4.0)
            async with running(liveness.run(term, cluster.cluster.committer)):
                await CLOCK.sleep(5)
        assert cluster.volume.node_id == "n3"


@virtually
async def test_a_former_leader_deletes_no_snapshot_that_its_successor_may_adopt(monkeypatch):
    async with protected_cluster(volumes=(DATA, LOG)) as cluster:
        monkeypatch.setattr(type(cluster.view), "candidates", lambda view: [SimpleNamespace(term=2)])
        cluster.pools.failing.add(cluster.group.ids[1])
        await CLOCK.sleep(20)
        captures = len(cluster.pools.captures_s)
        assert captures > 3
        assert cluster.pools.count_snapshots() == [2 * captures, 0, captures + 1]
