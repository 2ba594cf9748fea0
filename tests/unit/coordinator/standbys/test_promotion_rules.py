"""The conditions for promoting a standby and for deleting snapshots, checked without a running leader."""

from dataclasses import replace

import pytest

from cloudless.coordinator.standbys.storage_interface import PoolSnapshot
from cloudless.core import keys
from cloudless.core.model import (
    RestoreSource,
    RetiredStandby,
    SwitchKind,
    TaskState,
    VolumeMove,
    VolumeRecord,
    VolumeRestore,
    VolumeSwitch,
)
from cloudless.core.standbys.failover import find_automatic_obstacle, find_suspension, start_failover
from cloudless.core.standbys.snapshot_cleanup import select_abandoned, select_obsolete
from cloudless.errors import Conflict
from tests.harness.builders import NODE_CAPACITY, TestCluster, build_malformed
from tests.harness.virtual_time import virtually
from tests.unit.coordinator.leading import CLOCK
from tests.unit.coordinator.standbys.failover_fixtures import plan
from tests.unit.coordinator.standbys.protected_cluster import AUTO, DATA, LOG, MANUAL, NAME, protected_cluster

VOLUME_KEY = keys.volume("default", NAME)
MOVE = VolumeMove(order="o", node_id="n2", agent_id="disk-n2", id="new")
SOURCE = RestoreSource(repository_id="r", snapshot_id="s", volume=NAME)
STANDBY_KEY = keys.volume_standby("default", NAME)


async def store(cluster, key, record):
    await cluster.stop_leader()
    await cluster.cluster.put(key, record)
    await CLOCK.sleep(0.1)


@virtually
@pytest.mark.parametrize(
    "operation",
    [
        {"move": MOVE},
        {"restore": VolumeRestore(order="o", id="new", source=SOURCE)},
        {"switch": VolumeSwitch(order="o", kind=SwitchKind.REVERT)},
    ],
)
async def test_a_volume_whose_data_is_being_replaced_cannot_fail_over(operation):
    async with protected_cluster() as cluster:
        await cluster.set_online("n1", False)
        await store(cluster, VOLUME_KEY, replace(cluster.volume, **operation))
        with pytest.raises(Conflict, match=r"is being (moved|restored|reverted)"):
            plan(cluster)


@virtually
async def test_a_user_takes_over_an_automatic_failover():
    async with protected_cluster() as cluster:
        await cluster.stop_leader()
        await cluster.set_online("n1", False)
        await cluster.commit(start_failover(cluster.view, cluster.group, VolumeSwitch(order="o", automatic=True)))
        await cluster.commit(plan(cluster, confirmed=True).change)
        assert (cluster.volume.switch.automatic, cluster.volume.switch.confirmed) == (False, False)


@virtually
async def test_a_manual_standby_is_neither_promoted_automatically_nor_reported_as_suspended():
    async with protected_cluster(MANUAL) as cluster:
        assert "not enabled" in find_automatic_obstacle(cluster.view, cluster.group, 0)
        assert find_suspension(cluster.view, cluster.group, 0) == ""
        with pytest.raises(Conflict) as refusal:
            plan(cluster)
        assert "--to n3" in refusal.value.hint


@virtually
async def test_the_failover_is_suspended_until_the_task_has_its_fence():
    async with protected_cluster(MANUAL) as cluster:
        await store(cluster, VOLUME_KEY, replace(cluster.volume, protection=AUTO))
        await cluster.set_online("n1", False)
        assert "fence" in find_suspension(cluster.view, cluster.group, 0)


@virtually
async def test_the_failover_is_suspended_if_the_lag_may_have_exceeded_its_limit_since_it_was_recorded():
    async with protected_cluster() as cluster:
        await store(cluster, STANDBY_KEY, replace(cluster.standby, age_ms=59_000))
        assert "behind" in find_suspension(cluster.view, cluster.group, 0)


@virtually
async def test_a_standby_at_the_lag_limit_is_promoted_even_on_a_node_without_free_resources():
    resources = {"requests": {"memory": f"{NODE_CAPACITY.memory_mb * 3 // 4}Mi"}}
    async with protected_cluster(resources=resources) as cluster:
        await cluster.stop_leader()
        cluster.pools.offline.add("n3")  # This stops its reports.
        small = replace(cluster.view.nodes["n3"].info, capacity=replace(NODE_CAPACITY, memory_mb=64))
        await store(cluster, keys.node_info("n3"), small)
        assert find_automatic_obstacle(cluster.view, cluster.group, AUTO.max_lag_s) == ""
        assert "behind" in find_automatic_obstacle(cluster.view, cluster.group, AUTO.max_lag_s + 1)


@virtually
@pytest.mark.parametrize(("is_online", "command"), [(True, "volume protect"), (False, "backup restore")])
async def test_an_unprotected_volume_gets_the_advice_that_still_works(is_online, command):
    async with protected_cluster(None) as cluster:
        await cluster.set_online("n1", is_online)
        with pytest.raises(Conflict, match="has no standby") as refusal:
            plan(cluster)
        assert command in refusal.value.hint


@virtually
async def test_the_volume_that_the_latest_snapshot_lacks_is_named():
    async with protected_cluster(volumes=(DATA, LOG)) as cluster:
        await store(cluster, STANDBY_KEY, replace(cluster.standby, snapshot_id=""))
        assert f"volume {NAME} must" in find_suspension(cluster.view, cluster.group, 0)


@virtually
@pytest.mark.parametrize(
    ("node_id", "rejected", "deleted"),
    [("n1", False, ["2-cycle", "3-cycle"]), ("n3", False, []), ("n3", True, ["2-cycle"])],
)
async def test_a_failed_cycle_deletes_only_snapshots_that_nothing_can_use(node_id, rejected, deleted):
    async with protected_cluster() as cluster:
        base = RetiredStandby(
            source_id=cluster.volume.id, node_id="n3", agent_id="", snapshot_id="1-cycle", base_for="new"
        )
        retired = (base, replace(base, snapshot_id="2-cycle", base_for=""))
        await store(cluster, STANDBY_KEY, replace(cluster.standby, retired=retired))
        ids = (cluster.standby.snapshot_id, "1-cycle", "1-undo", "2-cycle", "3-cycle", "4-cycle")
        snapshots = [PoolSnapshot(volume_id=cluster.volume.id, id=snapshot_id) for snapshot_id in ids]
        snapshots.append(PoolSnapshot(volume_id="other", id="0-cycle"))
        selected = select_abandoned(cluster.view, cluster.group, node_id, snapshots, "3-cycle", rejected=rejected)
        assert [snapshot.id for snapshot in selected] == deleted


@pytest.mark.parametrize("doubt", ["none", "unreadable record", "restored state", "move"])
def test_the_snapshot_of_an_unprotected_volume_is_deleted_only_if_it_is_certainly_unused(doubt):
    cluster = TestCluster()
    cluster.add_node("n1", stale=doubt == "restored state")
    if doubt == "unreadable record":
        cluster._fold(100, [build_malformed(VOLUME_KEY, 100)])
    if doubt == "move":
        cluster.put(VOLUME_KEY, VolumeRecord(namespace="default", name=NAME, id="data", node_id="n1", move=MOVE))
    snapshots = [PoolSnapshot(volume_id="data", id="1-move")]
    assert select_obsolete(cluster.machine, "n1", snapshots, "1-move") == (snapshots if doubt == "none" else [])


@virtually
async def test_a_newer_standby_does_not_make_the_snapshots_of_a_running_move_obsolete():
    async with protected_cluster() as cluster:
        await store(cluster, VOLUME_KEY, replace(cluster.volume, move=MOVE))
        cycle, move = (PoolSnapshot(volume_id=cluster.volume.id, id=f"0-{purpose}") for purpose in ("cycle", "move"))
        assert select_obsolete(cluster.view, "n1", [cycle, move], "1") == [cycle]


@virtually
async def test_a_user_can_fail_over_from_an_online_node_that_has_lost_the_directory():
    async with protected_cluster() as cluster:
        await cluster.stop_leader()
        cluster.pools.directories["n1"].clear()
        await CLOCK.sleep(1)
        assert plan(cluster).standby.node_id == "n3"


@virtually
@pytest.mark.parametrize("starts", [True, False])
async def test_the_next_standby_waits_briefly_for_the_task_that_has_failed_over(starts):
    async with protected_cluster() as cluster:
        await cluster.set_online("n1", False)
        cluster.wanted_state = TaskState.STARTING
        await cluster.wait_for_task("n3", within_s=60)
        await CLOCK.sleep(10)
        assert "n2" not in cluster.pools.full_copy_targets
        if starts:
            cluster.wanted_state = TaskState.RUNNING
        await cluster.wait_for_standby("n2", within_s=7 if starts else 20)
