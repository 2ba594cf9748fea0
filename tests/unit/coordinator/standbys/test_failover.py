"""The leader promotes a standby only if it is recent and the old writer has stopped."""

from dataclasses import replace

import pytest

from cloudless.coordinator.standbys.storage_interface import PoolSnapshot
from cloudless.core import keys
from cloudless.core.model import NodeSpec, Resources, SwitchKind, SwitchPhase, VolumeSwitch
from cloudless.core.standbys.snapshot_ids import build_snapshot_id
from cloudless.core.standbys.standby_records import is_failing_over
from cloudless.core.standbys.switch_records import start_switch
from cloudless.core.volumes.lifecycle_operations import release
from cloudless.errors import Conflict
from cloudless.offline.member_rebuild import invalidate_outdated_records
from tests.harness.builders import NODE_CAPACITY
from tests.harness.virtual_time import eventually, virtually
from tests.unit.coordinator.leading import CLOCK
from tests.unit.coordinator.standbys.failover_fixtures import plan
from tests.unit.coordinator.standbys.protected_cluster import AUTO, DATA, LOG, MANUAL, NAME, protected_cluster


@virtually
async def test_a_group_fails_over_after_the_fence_and_the_old_data_is_kept():
    async with protected_cluster(volumes=(DATA, LOG), lostAfter="1h") as cluster:
        old_ids, snapshot_id = cluster.group.ids, cluster.standby.snapshot_id
        await cluster.set_online("n1", False)
        await CLOCK.sleep(AUTO.stop_after_s + AUTO.stop_grace_s)
        assert "certainly stopped" in cluster.standby.failover_wait
        await cluster.wait_for_task("n3", within_s=7)
        assert [cluster.pools.origins[id] for id in cluster.group.ids] == [snapshot_id] * 2
        assert [failover.displaced_id for failover in cluster.volume.failovers] == [old_ids[0]]
        assert "VolumeFailedOver" in {event.kind for event in cluster.view.events.values()}
        await cluster.wait_for_standby("n2")
        await cluster.set_online("n1", True)
        await eventually(lambda: cluster.pools.count_snapshots() == [0, 2, 2])
        assert (cluster.volume.node_id, tuple(cluster.pools.directories["n1"])) == ("n3", old_ids)


@virtually
async def test_a_manual_failover_needs_a_lost_primary_and_a_confirmation():
    async with protected_cluster(MANUAL) as cluster:
        with pytest.raises(Conflict, match="is online"):
            plan(cluster)
        await cluster.set_online("n1", False)
        await CLOCK.sleep(40)
        assert plan(cluster).needs_confirmation
        await cluster.commit(plan(cluster).change)
        await eventually(lambda: cluster.volume.switch.phase is SwitchPhase.FAILED)
        await cluster.commit(plan(cluster, confirmed=True).change)
        assert plan(cluster, confirmed=True).change is None
        with pytest.raises(Conflict, match="failing over"):
            release(cluster.view, "default", NAME, 0)
        await cluster.restart_leader()
        await cluster.wait_for_task("n3")


@pytest.mark.extended
@virtually
@pytest.mark.parametrize("restarts", [False, True])
async def test_only_a_user_promotes_a_standby_that_was_too_far_behind(restarts):
    async with protected_cluster() as cluster:
        cluster.pools.failing.add("capture")
        await CLOCK.sleep(AUTO.max_lag_s)
        await cluster.set_online("n1", False)
        if restarts:
            await cluster.restart_leader()
        await CLOCK.sleep(40)
        assert "more than 60 s behind" in cluster.standby.failover_wait
        await cluster.commit(plan(cluster).change)
        await cluster.wait_for_task("n3")


@pytest.mark.extended
@virtually
async def test_the_wait_after_a_restart_does_not_count_as_lag():
    async with protected_cluster() as cluster:
        await cluster.set_online("n1", False)
        await cluster.restart_leader()
        await CLOCK.sleep(280)
        assert cluster.volume.node_id == "n1"
        await cluster.wait_for_task("n3")


@virtually
async def test_a_primary_that_returns_during_the_failover_keeps_the_volume():
    async with protected_cluster() as cluster:
        tasks, cluster.pools.delay_s = cluster.cluster.wanted(), 5
        await cluster.set_online("n1", False)
        await eventually(lambda: is_failing_over(cluster.volume), within_s=30)
        await cluster.set_online("n1", True)
        await CLOCK.sleep(10)
        assert (cluster.volume.node_id, cluster.cluster.wanted()) == ("n1", tasks)
        assert not cluster.pools.directories["n3"]


@virtually
async def test_a_failed_promotion_is_reported_and_retried():
    async with protected_cluster() as cluster:
        cluster.pools.failing.add("clone")
        await cluster.set_online("n1", False)
        await eventually(lambda: "the pool is full" in cluster.standby.failover_wait, within_s=30)
        cluster.pools.failing.clear()
        await cluster.wait_for_task("n3")


@virtually
@pytest.mark.parametrize("is_state_restored", [False, True])
async def test_a_complete_snapshot_that_was_never_recorded_is_promoted(is_state_restored):
    async with protected_cluster() as cluster:
        newer = PoolSnapshot(volume_id=cluster.volume.id, id=build_snapshot_id(1, CLOCK.monotonic_s()))
        cluster.pools.snapshots["n3"][newer.volume_id, newer.id] = newer
        await cluster.set_online("n1", False)
        if is_state_restored:
            await cluster.stop_leader()
            await invalidate_outdated_records(cluster.cluster.memory)
            await cluster.restart_leader()
            await eventually(lambda: "is unknown" in cluster.standby.failover_wait)
            await CLOCK.sleep(10)
            await cluster.commit(plan(cluster, confirmed=True).change)
        await cluster.wait_for_task("n3")
        assert cluster.pools.origins[cluster.volume.id] == newer.id


@virtually
async def test_a_standby_that_predates_a_revert_is_not_promoted():
    async with protected_cluster() as cluster:
        undo = PoolSnapshot(volume_id=cluster.volume.id, id=build_snapshot_id(1, 0, "undo"), undo=True)
        cluster.pools.snapshots["n1"][undo.volume_id, undo.id] = undo
        await CLOCK.sleep(10)
        cluster.pools.failing.add("transfer")
        request = VolumeSwitch(order="order", kind=SwitchKind.REVERT, node_id="n1", agent_id=cluster.volume.agent_id)
        await cluster.commit(start_switch(cluster.view, cluster.group, replace(request, snapshot_id=undo.id)))
        await eventually(lambda: cluster.pools.origins.get(cluster.volume.id) == undo.id)
        await cluster.wait_for_task("n1")
        await cluster.set_online("n1", False)
        await CLOCK.sleep(40)
        with pytest.raises(Conflict, match="no complete standby"):
            plan(cluster, confirmed=True)


@virtually
async def test_the_other_tasks_of_a_lost_node_leave_room_on_the_standby():
    tenth_mb = NODE_CAPACITY.memory_mb // 10
    async with protected_cluster(resources={"requests": {"memory": f"{7 * tenth_mb}Mi"}}) as cluster:
        store, database = cluster.cluster, cluster.view.workloads["default", "web"].record
        for name, node_id, tenths in (("a", "n1", 2), ("b", "n2", 5), ("c", "n3", 2)):
            for other_id in cluster.view.nodes:
                await store.put(keys.node_spec(other_id), NodeSpec(cordoned=other_id != node_id))
            spec = replace(database.spec, volumes=(), requests=Resources(memory_mb=tenths * tenth_mb), lost_after_s=0)
            await store.add_workload(replace(database, name=name, uid=name, spec=spec))
            await CLOCK.sleep(1)
        await store.put(keys.node_spec("n2"), NodeSpec())
        await cluster.set_online("n1", False)
        await CLOCK.sleep(30)
        nodes = {task.desired.workload: task.desired.node_id for task in cluster.view.tasks.values() if task.wanted}
        assert nodes == {"a": "n2", "b": "n2", "c": "n3", "web": "n3"}


@virtually
async def test_the_newest_snapshot_is_cloned_during_the_fence_and_promoted_at_its_end():
    async with protected_cluster() as cluster:
        cluster.pools.delay_s = 2
        await cluster.set_online("n1", False)
        await CLOCK.sleep(15)
        late = PoolSnapshot(volume_id=cluster.volume.id, id=build_snapshot_id(1, CLOCK.monotonic_s()))
        cluster.pools.snapshots["n3"][late.volume_id, late.id] = late
        await CLOCK.sleep(8)
        assert (list(cluster.pools.origins.values()), cluster.volume.node_id) == ([late.id], "n1")
        await CLOCK.sleep(0.5)
        assert cluster.volume.node_id == "n3"
