"""The leader converts protected volumes, updates and replaces their standbys, and cleans up."""

from itertools import pairwise

import pytest

from cloudless.coordinator.standbys.storage_interface import PoolSnapshot
from cloudless.core import keys
from cloudless.core.model import NodeSpec
from cloudless.core.standbys.snapshot_cleanup import select_obsolete
from cloudless.core.standbys.snapshot_ids import build_snapshot_id
from cloudless.core.standbys.standby_records import list_standbys
from cloudless.core.volumes.lifecycle_operations import release
from tests.harness.virtual_time import eventually, virtually
from tests.unit.coordinator.leading import CLOCK
from tests.unit.coordinator.standbys.protected_cluster import AUTO, DATA, LOG, MANUAL, NAME, protected_cluster


@virtually
async def test_cycles_run_at_a_fixed_rate_and_keep_one_snapshot():
    async with protected_cluster() as cluster:
        cluster.pools.delay_s = 2
        await CLOCK.sleep(42)
        assert [round(later - earlier) for earlier, later in pairwise(cluster.pools.captures_s[1:])] == [10] * 3
        assert cluster.pools.count_snapshots() == [1, 0, 1]


@virtually
async def test_a_new_volume_of_the_group_is_protected_from_its_first_task():
    async with protected_cluster() as cluster:
        await cluster.apply("v2", volumes=[DATA, LOG])
        await eventually(lambda: len(cluster.group.ids) == 2, within_s=60)
        (task,) = (task.desired for task in cluster.view.tasks.values() if task.wanted)
        assert task.fence is not None
        assert task.protected_volume_ids == cluster.group.ids
        await cluster.wait_for_standby("n3")


@pytest.mark.extended
@virtually
@pytest.mark.parametrize("operation", ["convert", "final"])
async def test_a_failed_conversion_is_reported_and_retried(operation):
    async with protected_cluster(None) as cluster:
        tasks = cluster.cluster.wanted()
        cluster.pools.failing.add(operation)
        await cluster.protect(AUTO)
        await CLOCK.sleep(10)
        await cluster.wait_for_task("n1")
        assert "the pool is full" in cluster.standby.error
        assert (cluster.cluster.wanted() == tasks) == (operation == "convert")
        cluster.pools.failing.clear()
        await cluster.wait_for_standby("n3", within_s=90)
        assert not cluster.standby.error


@virtually
async def test_a_conversion_stops_no_task_on_a_cordoned_node():
    async with protected_cluster(None) as cluster:
        tasks = cluster.cluster.wanted()
        await cluster.cluster.put(keys.node_spec("n1"), NodeSpec(cordoned=True))
        await cluster.protect(AUTO)
        await CLOCK.sleep(10)
        assert "cordoned" in cluster.standby.error
        assert cluster.cluster.wanted() == tasks


@virtually
async def test_partial_transfers_keep_the_last_good_copy_and_do_not_accumulate():
    async with protected_cluster(volumes=(DATA, LOG)) as cluster:
        good_id = cluster.standby.snapshot_id
        cluster.pools.failing.add(cluster.group.ids[1])
        await CLOCK.sleep(100)
        assert (cluster.standby.snapshot_id, cluster.standby.error) == (good_id, "the pool is full")
        assert all((volume_id, good_id) in cluster.pools.snapshots["n3"] for volume_id in cluster.group.ids)
        assert max(cluster.pools.count_snapshots()) <= 4


@pytest.mark.extended
@virtually
@pytest.mark.parametrize("fault", ["offline", "full", "drained"])
async def test_an_unusable_standby_is_kept_until_its_replacement_is_complete(fault):
    async with protected_cluster() as cluster:
        cluster.pools.failing.update(["n2", "n3"] if fault == "full" else ["n2"])
        await cluster.set_online("n3", fault != "offline")
        await cluster.cluster.put(keys.node_spec("n3"), NodeSpec(draining=fault == "drained"))
        await CLOCK.sleep(150)
        assert cluster.standby.error
        assert (cluster.volume.id, cluster.standby.snapshot_id) in cluster.pools.snapshots["n3"]
        cluster.pools.failing.discard("n2")
        await cluster.wait_for_standby("n2", within_s=120)
        await cluster.set_online("n3", True)
        await eventually(
            lambda: not (cluster.pools.snapshots["n3"] or cluster.standby.retired or cluster.standby.error)
        )


@virtually
async def test_a_cleanup_whose_write_conflicts_is_repeated_soon():
    async def delete_during_a_write(disk, snapshot_ids):
        await delete_snapshots(disk, snapshot_ids)
        if disk.node_id == "n3":
            await cluster.cluster.put(keys.volume_standby("default", NAME), list_standbys(cluster.view)[0])

    async with protected_cluster() as cluster:
        await cluster.set_online("n3", False)
        await cluster.protect(None)
        await CLOCK.sleep(5)
        delete_snapshots, cluster.pools.delete_snapshots = cluster.pools.delete_snapshots, delete_during_a_write
        await cluster.set_online("n3", True)
        await eventually(lambda: not list_standbys(cluster.view), within_s=15)


@virtually
async def test_a_later_leader_finishes_the_cleanup_after_unprotect():
    async with protected_cluster() as cluster:
        await cluster.set_online("n3", False)
        await cluster.protect(None)
        await CLOCK.sleep(5)
        await cluster.restart_leader()
        await cluster.set_online("n3", True)
        await eventually(lambda: not list_standbys(cluster.view))
        assert cluster.pools.count_snapshots() == [0, 0, 0]
        assert not cluster.pools.origins


@virtually
async def test_the_only_remaining_data_of_a_released_volume_becomes_a_copy():
    async with protected_cluster(MANUAL) as cluster:
        snapshot_id = cluster.standby.snapshot_id
        for node_id in ("n1", "n3"):
            await cluster.set_online(node_id, False)
        await cluster.commit(release(cluster.view, "default", NAME, CLOCK.wall_ms()))
        await cluster.wait_for_task("n2")
        await cluster.set_online("n3", True)
        await cluster.wait_for_standby("n3")
        await eventually(lambda: not cluster.standby.retired)
        assert [cluster.pools.origins[id] for id in cluster.pools.directories["n3"]] == [snapshot_id]
        assert "VolumeStandbyKept" in {event.kind for event in cluster.view.events.values()}


@virtually
async def test_a_former_leader_deletes_no_snapshot_of_a_later_term():
    async with protected_cluster() as cluster:
        later = [PoolSnapshot(volume_id=id, id=build_snapshot_id(2, 0)) for id in (cluster.volume.id, "unknown")]
        assert not select_obsolete(cluster.view, "n3", later, build_snapshot_id(1, 1e9))
