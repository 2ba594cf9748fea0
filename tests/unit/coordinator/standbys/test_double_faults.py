"""A second fault during or after a move, revert or failover loses no last copy and leaves no task stopped."""

from dataclasses import replace

import pytest

from cloudless.coordinator.state.job_runner import JobRunner
from cloudless.core import keys
from cloudless.core.model import HeldVolume, NodeSpec, SidecarOf
from cloudless.core.model.node_condition import MEMORY_PRESSURE, NodeCondition
from cloudless.core.plan import Change
from cloudless.core.standbys.failover import find_automatic_obstacle
from cloudless.core.volumes.lifecycle_operations import adopt
from cloudless.core.volumes.volume_lookup import find_copies
from cloudless.errors import InsufficientDiskSpace
from cloudless.offline.member_rebuild import invalidate_outdated_records
from tests.harness.virtual_time import eventually, virtually
from tests.unit.coordinator.leading import CLOCK
from tests.unit.coordinator.standbys.double_faults_fixtures import revert
from tests.unit.coordinator.standbys.planned_moves_fixtures import drain, move, track_complete_snapshots, wait_for_stop
from tests.unit.coordinator.standbys.protected_cluster import NAME, protected_cluster


async def fail_drain(cluster):
    """Drain n1, and lose all other nodes after the tasks have stopped."""
    await drain(cluster)
    await eventually(lambda: cluster.volume.move and cluster.volume.move.final_snapshot_id)
    cluster.pools.delay_s = 60
    await wait_for_stop(cluster)
    for node_id in ("n2", "n3"):
        await cluster.set_online(node_id, False)
    await CLOCK.sleep(10)


@pytest.mark.parametrize("spec", [{}, {"placement": {"group": "shop"}}, {"rollout": {"maxUnavailable": 1}}])
@virtually
async def test_a_task_and_its_sidecar_restart_on_the_draining_node_after_a_failed_move(spec):
    async with protected_cluster(**spec) as cluster:
        owner = cluster.view.workloads["default", "web"].record
        container = replace(owner.spec.container, sidecar_of=SidecarOf(workload="web", privileged_owner=True))
        sidecar = replace(owner, name="side", uid="side", spec=replace(owner.spec, volumes=(), container=container))
        await cluster.cluster.add_workload(sidecar)
        await eventually(lambda: len(cluster.view.tasks_of("default", "side")) == 1)
        await fail_drain(cluster)
        tasks = {task.id: task.desired.node_id for task in cluster.view.tasks.values() if task.wanted}
        assert list(tasks.values()) == ["n1", "n1"]
        await CLOCK.sleep(30)
        assert all(cluster.view.tasks[task_id].wanted for task_id in tasks)
        cluster.pools.delay_s = 0.2
        await cluster.set_online("n3", True)
        await eventually(lambda: cluster.volume.node_id == "n3", within_s=30)


@virtually
async def test_no_task_restarts_after_the_drain_deadline():
    async with protected_cluster() as cluster:
        await fail_drain(cluster)
        task_ids = set(cluster.view.tasks)
        await cluster.cluster.put(keys.node_spec("n1"), NodeSpec(cordoned=True, draining=True, drain_until_ms=1))
        await CLOCK.sleep(10)
        assert not cluster.cluster.wanted()
        assert set(cluster.view.tasks) <= task_ids


@virtually
async def test_a_drain_that_keeps_failing_rarely_interrupts_the_task():
    async with protected_cluster() as cluster:
        interruptions = track_complete_snapshots(cluster)
        cluster.pools.failing.add("clone")
        await drain(cluster)
        await CLOCK.sleep(200)
        assert len(interruptions) == 3
        await cluster.wait_for_task("n1")


@virtually
async def test_the_data_survives_the_loss_of_the_target_right_after_a_move():
    async with protected_cluster() as cluster:
        final_ids = track_complete_snapshots(cluster)
        cluster.pools.failing |= {"n1", "n2"}
        await move(cluster, "n3")
        await cluster.wait_for_task("n3")
        await cluster.restart_leader()
        await CLOCK.sleep(10)
        await cluster.set_online("n3", False)
        await CLOCK.sleep(10)
        assert {cluster.pools.origins[id] for id in cluster.pools.directories["n1"]} == final_ids
        assert [event.kind for event in cluster.view.events.values()].count("VolumeStandbyKept") == 1
        await cluster.commit(adopt(cluster.view, "default", NAME, CLOCK.wall_ms(), node_id="n1"))
        await cluster.wait_for_task("n1", within_s=120)


@virtually
async def test_the_data_survives_the_loss_of_the_primary_right_after_a_revert():
    async with protected_cluster() as cluster:
        cluster.pools.failing.add("transfer")
        await revert(cluster)
        await CLOCK.sleep(10)
        await cluster.set_online("n1", False)
        await CLOCK.sleep(40)
        assert (cluster.volume.node_id, len(cluster.pools.directories["n3"])) == ("n1", 1)


@virtually
async def test_a_former_standby_makes_room_for_the_new_standby():
    async with protected_cluster() as cluster:
        transfer = cluster.pools.transfer

        async def transfer_if_empty(source, target, snapshot, *arguments):
            if any(volume_id != snapshot.volume_id for volume_id, _ in cluster.pools.snapshots[target.node_id]):
                raise InsufficientDiskSpace("the volume pool is full")
            await transfer(source, target, snapshot, *arguments)

        cluster.pools.transfer = transfer_if_empty
        await revert(cluster)
        await cluster.wait_for_standby("n3", within_s=10)


@virtually
async def test_a_restored_state_from_before_a_failover_does_not_keep_the_old_writer_running():
    async with protected_cluster() as cluster:
        cluster.pools.offline.add("n3")
        await invalidate_outdated_records(cluster.cluster.memory)
        await CLOCK.sleep(2)
        promoted = HeldVolume(id="new", namespace="default", name=NAME, created_at_ms=CLOCK.wall_ms(), pooled=True)
        cluster.pools.directories["n3"][promoted.id] = promoted
        cluster.pools.offline.clear()
        await CLOCK.sleep(3)
        assert not cluster.cluster.wanted()
        await cluster.commit(adopt(cluster.view, "default", NAME, CLOCK.wall_ms(), volume_id=promoted.id))
        await cluster.wait_for_task("n3")


@virtually
async def test_memory_pressure_on_the_standby_does_not_prevent_a_failover():
    async with protected_cluster() as cluster:
        cluster.pools.offline.add("n3")  # Otherwise the next report would clear the condition.
        info = replace(cluster.view.nodes["n3"].info, conditions=(NodeCondition(kind=MEMORY_PRESSURE, message="low"),))
        await cluster.cluster.put(keys.node_info("n3"), info)
        await eventually(lambda: cluster.view.nodes["n3"].conditions)
        assert not find_automatic_obstacle(cluster.view, cluster.group, 0.0)


@virtually
async def test_snapshots_do_not_accumulate_while_etcd_rejects_writes(monkeypatch):
    async def reject(context, *changes):
        return not any(changes)

    async with protected_cluster() as cluster:
        monkeypatch.setattr(JobRunner, "commit", reject)
        await CLOCK.sleep(40)
        assert (cluster.volume.id, cluster.standby.snapshot_id) in cluster.pools.snapshots["n3"]
        assert len(cluster.pools.snapshots["n3"]) == 2


@pytest.mark.parametrize("is_primary_lost", [False, True])
@virtually
async def test_a_standby_that_a_restored_state_does_not_list_is_kept_if_it_is_the_only_data(is_primary_lost):
    async with protected_cluster() as cluster:
        await cluster.stop_leader()
        cluster.pools.directories["n3"]["other"] = HeldVolume(id="other", namespace="shop", name=NAME, pooled=True)
        await cluster.protect(None)
        await cluster.commit(Change(deletes=(keys.volume_standby("default", NAME),)))
        await cluster.set_online("n1", not is_primary_lost)
        await cluster.restart_leader()
        await CLOCK.sleep(10)
        copies = [copy.node_id for copy in find_copies(cluster.view, "default", NAME)]
        assert copies == (["n1", "n3"] if is_primary_lost else ["n1"])
        assert not cluster.pools.snapshots["n3"]
