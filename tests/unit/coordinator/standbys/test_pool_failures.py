"""A volume fails over from an online node whose pool has failed, once its tasks are cut off."""

import pytest

from cloudless.core.reason_codes import ReasonCode
from tests.harness.virtual_time import virtually
from tests.unit.coordinator.leading import CLOCK
from tests.unit.coordinator.standbys.protected_cluster import protected_cluster


async def hang(cluster, duration_s):
    cluster.pools.failing.add("capture")
    await CLOCK.sleep(duration_s)
    cluster.broken_pools = {"n1": 45_000}
    await CLOCK.sleep(1)
    cluster.pools.failing.clear()


@virtually
async def test_the_time_of_a_hang_is_no_lag_and_the_task_need_not_exit():
    async with protected_cluster() as cluster:
        cluster.stop_reason = ReasonCode.CUT_OFF
        await hang(cluster, 70)
        await cluster.restart_leader()
        await cluster.wait_for_task("n3", within_s=20)
        assert cluster.volume.failovers[0].automatic


@virtually
async def test_the_lag_before_a_hang_still_prevents_the_failover():
    async with protected_cluster() as cluster:
        await hang(cluster, 110)
        await CLOCK.sleep(30)
        assert "more than 60 s behind" in cluster.status.message
        assert list(cluster.cluster.wanted().values()) == ["n1"]


@virtually
async def test_a_task_that_is_not_cut_off_prevents_the_failover_until_the_host_is_off():
    async with protected_cluster() as cluster:
        cluster.stop_reason = ""
        await hang(cluster, 45)
        await CLOCK.sleep(90)
        assert "to exit on node n1" in cluster.status.message
        await cluster.set_online("n1", False)
        await cluster.wait_for_task("n3")


@virtually
@pytest.mark.parametrize(
    ("pools", "reason"),
    [
        ({"n1": 0}, "still works"),
        ({"n1": 1, "n2": 1}, "most nodes"),
        ({"n1": 1, "n3": 1}, "the standby is unavailable"),
    ],
)
async def test_the_task_keeps_running_if_a_failover_would_not_help(pools, reason):
    async with protected_cluster() as cluster:
        tasks, cluster.broken_pools = cluster.cluster.wanted(), pools
        await CLOCK.sleep(48)
        assert reason in cluster.status.message
        assert (cluster.cluster.wanted(), cluster.standby.failover_pending) == (tasks, False)


@virtually
async def test_a_volume_does_not_fail_back_immediately():
    async with protected_cluster() as cluster:
        await cluster.set_online("n2", False)
        cluster.broken_pools = {"n1": 1}
        await cluster.wait_for_task("n3")
        cluster.broken_pools = {}
        await cluster.wait_for_standby("n1")
        cluster.broken_pools = {"n3": 1}
        await CLOCK.sleep(30)
        assert "less than 15 minutes ago" in cluster.status.message


@pytest.mark.extended
@virtually
async def test_a_volume_on_a_failed_disk_returns_to_a_node_that_was_only_offline():
    async with protected_cluster() as cluster:
        await cluster.set_online("n1", False)
        await cluster.wait_for_task("n3")
        await cluster.set_online("n1", True)
        await cluster.set_online("n2", False)
        await CLOCK.sleep(600)
        await cluster.wait_for_standby("n1")
        cluster.broken_pools = {"n3": 1}
        await cluster.wait_for_task("n1", within_s=30)


@virtually
async def test_a_standby_on_a_failed_disk_is_replaced_without_delay():
    async with protected_cluster() as cluster:
        cluster.broken_pools = {"n3": 1}
        await CLOCK.sleep(15)
        assert cluster.standby.node_id == "n2"
