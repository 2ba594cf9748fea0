"""After a move, failover or revert, the new standby starts from a snapshot that its node already has."""

from dataclasses import replace

import pytest

from cloudless.core import keys
from cloudless.core.model import NodeSpec
from cloudless.core.model.node import REBOOT_LABEL
from cloudless.core.reason_codes import ReasonCode
from cloudless.core.standbys import base_snapshots
from cloudless.errors import InsufficientDiskSpace
from tests.harness.virtual_time import eventually, virtually
from tests.unit.coordinator.leading import CLOCK
from tests.unit.coordinator.standbys.double_faults_fixtures import revert
from tests.unit.coordinator.standbys.planned_moves_fixtures import move
from tests.unit.coordinator.standbys.protected_cluster import AUTO, DATA, LOG, protected_cluster


def track_full_copies(cluster, duration_s=60):
    """Slow down full copies, and return a list that receives their targets."""
    cluster.pools.full_copy_s, cluster.pools.full_copy_targets = duration_s, []
    return cluster.pools.full_copy_targets


async def power_off(cluster, node_id):
    cluster.shutting_down.add(node_id)
    await eventually(lambda: cluster.volume.node_id != node_id)
    await cluster.set_online(node_id, False)
    cluster.shutting_down.clear()


async def fail_over(cluster):
    await cluster.set_online("n1", False)
    await cluster.wait_for_task("n3", within_s=40)
    await CLOCK.sleep(5)


async def wait_for_cleanup(cluster, counts):
    await eventually(lambda: cluster.pools.count_snapshots() == counts and not cluster.standby.retired)


@virtually
async def test_repeated_reboots_with_leader_changes_need_no_full_copy():
    async with protected_cluster(volumes=(DATA, LOG)) as cluster:
        full_copies = track_full_copies(cluster)
        for node_id in ("n1", "n3"):
            await power_off(cluster, node_id)
            await cluster.restart_leader()
            await CLOCK.sleep(40)
            assert cluster.status.message.endswith(f"node {node_id} is offline")
            await cluster.set_online(node_id, True)
            await cluster.wait_for_standby(node_id, within_s=4)
            await wait_for_cleanup(cluster, [2, 0, 2])
        assert full_copies == []


@virtually
async def test_the_standby_is_ready_as_soon_as_a_planned_reboot_ends():
    async with protected_cluster(replace(AUTO, interval_s=600, max_lag_s=1200)) as cluster:
        full_copies = track_full_copies(cluster)
        await cluster.cluster.put(keys.node_spec("n1"), NodeSpec(cordoned=True, labels={REBOOT_LABEL: ""}))
        await move(cluster, "n3")
        await eventually(lambda: cluster.standby.node_id == "n1" and cluster.standby.snapshot_id)
        await CLOCK.sleep(5)
        await cluster.cluster.put(keys.node_spec("n1"), NodeSpec())
        await CLOCK.sleep(2)
        assert (cluster.status.state.name, full_copies) == ("READY", [])


@pytest.mark.extended
@virtually
@pytest.mark.parametrize("has_spare_node", [True, False])
async def test_a_planned_reboot_breaks_the_standby_only_when_it_is_overdue(has_spare_node):
    async with protected_cluster() as cluster:
        track_full_copies(cluster)
        await cluster.set_online("n2", has_spare_node)
        await cluster.cluster.put(keys.node_spec("n3"), NodeSpec(cordoned=True, labels={REBOOT_LABEL: ""}))
        for is_online in (True, False):
            await cluster.set_online("n3", is_online)
            await CLOCK.sleep(25)
            assert (cluster.status.state.name, cluster.status.message) == (
                "PREPARING",
                "waiting for the reboot of node n3",
            )
        await eventually(lambda: cluster.status.state.name == "BROKEN", within_s=90)


@virtually
async def test_a_base_that_returns_during_a_leader_change_cancels_the_full_copy():
    async with protected_cluster() as cluster:
        track_full_copies(cluster)
        await fail_over(cluster)
        await cluster.set_online("n1", True)
        await cluster.restart_leader()
        await cluster.wait_for_standby("n1", within_s=10)
        await wait_for_cleanup(cluster, [1, 0, 1])


@virtually
async def test_a_revert_reuses_the_standby():
    async with protected_cluster() as cluster:
        full_copies = track_full_copies(cluster, 0)
        await revert(cluster)
        await cluster.wait_for_standby("n3")
        await wait_for_cleanup(cluster, [2, 0, 1])  # The primary also has the undo snapshot.
        assert full_copies == []


@virtually
async def test_the_source_of_a_move_is_preferred_among_equal_nodes():
    async with protected_cluster() as cluster:
        await move(cluster, "n2")
        await cluster.wait_for_task("n2")
        await cluster.wait_for_standby("n3")  # The zone takes precedence over the base on n1.
        full_copies = track_full_copies(cluster)
        await move(cluster, "n3")
        await cluster.wait_for_standby("n2")
        assert full_copies == []


@virtually
@pytest.mark.parametrize("node_id", ["n1", "n3"])
async def test_uncordoning_a_drained_node_cancels_the_full_copy(node_id):
    async with protected_cluster() as cluster:
        full_copies = track_full_copies(cluster)
        await cluster.cluster.put(keys.node_spec(node_id), NodeSpec(cordoned=True, draining=True))
        await eventually(lambda: full_copies)
        await cluster.cluster.put(keys.node_spec(node_id), NodeSpec())
        await CLOCK.sleep(5)
        assert (cluster.status.node_id, cluster.status.lag_s < 5, full_copies) == (node_id, True, ["n2"])
        await wait_for_cleanup(cluster, [1, 0, 1])


@pytest.mark.extended
@virtually
@pytest.mark.parametrize(("has_base", "node_id"), [(True, "n1"), (False, "n2")])
async def test_a_failed_primary_that_returns_with_the_base_gets_the_standby(has_base, node_id):
    async with protected_cluster() as cluster:
        full_copies, old_id = track_full_copies(cluster, 20), cluster.volume.id
        await fail_over(cluster)
        if not has_base:
            cluster.pools.snapshots["n1"].clear()
        await cluster.set_online("n1", True)
        await cluster.wait_for_standby(node_id)
        await wait_for_cleanup(cluster, [has_base, not has_base, 1])
        assert (full_copies, list(cluster.pools.directories["n1"])) == (["n2"], [old_id])


@pytest.mark.extended
@virtually
@pytest.mark.parametrize("cause", ["expiry", "full pool", "other standby"])
async def test_the_primary_deletes_the_base_of_a_node_that_stays_offline(monkeypatch, cause):
    async with protected_cluster() as cluster:
        base = (cluster.volume.id, cluster.standby.snapshot_id)
        cluster.pools.failing.add("n2")
        await fail_over(cluster)
        await cluster.restart_leader()
        await CLOCK.sleep(3)
        assert base in cluster.pools.snapshots["n3"]
        if cause == "expiry":
            monkeypatch.setattr(base_snapshots, "BASE_TTL_MS", 15_000)
        elif cause == "full pool":
            cluster.full_pools.add("n3")
        else:
            cluster.pools.failing.clear()
        await eventually(lambda: base not in cluster.pools.snapshots["n3"])
        assert list(cluster.pools.directories["n3"]) == [cluster.volume.id]


@virtually
async def test_a_second_failure_adds_no_older_copy_beside_the_data_of_the_first_primary():
    async with protected_cluster() as cluster:
        old_id = cluster.volume.id
        track_full_copies(cluster)
        await fail_over(cluster)
        await cluster.set_online("n3", False)
        await cluster.set_online("n1", True)
        await CLOCK.sleep(10)
        assert list(cluster.pools.directories["n1"]) == [old_id]


@virtually
async def test_the_full_copy_after_a_slow_reboot_is_not_reported_as_broken():
    async with protected_cluster() as cluster:
        full_copies = track_full_copies(cluster)
        await power_off(cluster, "n1")
        await eventually(lambda: full_copies, within_s=135)
        await CLOCK.sleep(5)
        assert (cluster.status.node_id, cluster.status.state.name) == ("n2", "PREPARING")


@virtually
async def test_a_full_pool_on_the_primary_does_not_delete_the_other_copy():
    async def fail(*arguments):
        raise InsufficientDiskSpace("the volume pool is full").with_reason(ReasonCode.SOURCE_POOL_FULL)

    async with protected_cluster() as cluster:
        cluster.pools.transfer = fail
        await revert(cluster)
        await CLOCK.sleep(20)
        assert len(cluster.pools.snapshots["n3"]) == 1
