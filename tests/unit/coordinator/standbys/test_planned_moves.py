"""A protected volume is copied while its task runs, and switches to a snapshot from after the task's exit."""

import pytest

from cloudless.core.orchestration.status_summary import find_phase
from cloudless.core.orchestration.volumes.move_requests import cancel_move
from cloudless.errors import Conflict
from tests.harness.virtual_time import eventually, virtually
from tests.unit.coordinator.leading import CLOCK
from tests.unit.coordinator.standbys.planned_moves_fixtures import drain, move, track_complete_snapshots, wait_for_stop
from tests.unit.coordinator.standbys.protected_cluster import DATA, LOG, NAME, protected_cluster


@pytest.mark.parametrize("node_id", ["n2", "n3"])
@virtually
async def test_the_task_stops_only_for_the_final_snapshot(node_id):
    async with protected_cluster(volumes=(DATA, LOG)) as cluster:
        complete_ids, tasks = track_complete_snapshots(cluster), cluster.cluster.wanted()
        cluster.pools.delay_s = 20
        await move(cluster, node_id)
        await CLOCK.sleep(30)
        assert cluster.cluster.wanted() == tasks
        cluster.pools.delay_s = 0.2
        await wait_for_stop(cluster)
        await cluster.wait_for_task(node_id, within_s=2)
        assert {cluster.pools.origins[id] for id in cluster.group.ids} == complete_ids
        await eventually(lambda: cluster.standby and cluster.standby.snapshot_id, within_s=30)
        await eventually(lambda: sum(cluster.pools.count_snapshots()) == 4, within_s=30)
        assert not cluster.pools.directories["n1"]


@virtually
async def test_the_next_leader_finishes_a_move():
    async with protected_cluster() as cluster:
        complete_ids = track_complete_snapshots(cluster)
        await move(cluster, "n2")
        await eventually(lambda: complete_ids)
        await cluster.restart_leader()
        await cluster.wait_for_task("n2")
        assert {cluster.pools.origins[cluster.volume.id]} == complete_ids


@pytest.mark.parametrize(("operation", "restarts"), [("transfer", False), ("clone", True)])
@virtually
async def test_a_failed_move_leaves_the_volume_on_its_node(operation, restarts):
    async with protected_cluster() as cluster:
        volume_id, tasks = cluster.volume.id, cluster.cluster.wanted()
        cluster.pools.failing.add(operation)
        await move(cluster, "n2")
        await eventually(lambda: "full" in cluster.volume.move.fault)
        await cluster.wait_for_task("n1")
        assert (cluster.volume.id, cluster.cluster.wanted() != tasks) == (volume_id, restarts)


@virtually
async def test_a_move_does_not_prevent_a_failover():
    async with protected_cluster() as cluster:
        await move(cluster, "n2")
        await cluster.set_online("n1", False)
        await cluster.wait_for_task("n3", within_s=40)


@virtually
async def test_a_move_does_not_leave_a_new_volume_behind():
    async with protected_cluster() as cluster:
        cluster.pools.delay_s = 60
        await move(cluster, "n2")
        await cluster.apply("v2", volumes=[DATA, LOG])
        await eventually(lambda: "was added" in cluster.volume.move.fault, within_s=30)


@virtually
async def test_a_node_is_drained_only_after_its_volume_has_moved_to_the_standby():
    async with protected_cluster() as cluster:
        assert not (await drain(cluster)).bound_tasks
        await wait_for_stop(cluster)
        assert find_phase(cluster.view, "n1").name == "DRAINING"
        await cluster.wait_for_task("n3", within_s=2)
        assert find_phase(cluster.view, "n1").name == "DRAINED"
        await cluster.wait_for_standby("n2")


@virtually
async def test_a_drain_tries_another_node_after_a_failure():
    async with protected_cluster() as cluster:
        cluster.pools.failing.add("n3")
        await drain(cluster)
        await cluster.wait_for_task("n2")


@virtually
async def test_a_drain_without_a_target_reports_the_reason_and_keeps_the_task():
    async with protected_cluster() as cluster:
        tasks = cluster.cluster.wanted()
        for node_id in ("n2", "n3"):
            await cluster.set_online(node_id, False)
        assert (await drain(cluster)).bound_tasks
        await CLOCK.sleep(30)
        assert "n3 is offline" in cluster.volume.move.fault
        assert cluster.cluster.wanted() == tasks
        await cluster.set_online("n3", True)
        await cluster.wait_for_task("n3")


@virtually
async def test_uncordoning_cancels_the_move_of_a_drain():
    async with protected_cluster() as cluster:
        cluster.pools.delay_s, tasks = 60, cluster.cluster.wanted()
        await drain(cluster)
        await eventually(lambda: cluster.volume.move)
        with pytest.raises(Conflict, match="part of the drain"):
            cancel_move(cluster.view, "default", NAME)
        await drain(cluster, draining=False)
        await eventually(lambda: cluster.volume.move is None)
        assert cluster.cluster.wanted() == tasks


@virtually
async def test_a_move_waits_for_a_pre_deploy_step():
    async with protected_cluster() as cluster:
        await cluster.apply("v2", volumes=[DATA], preDeploy=[{"command": ["migrate"]}])
        await eventually(lambda: any(task.desired.run for task in cluster.view.tasks.values()), within_s=30)
        await move(cluster, "n3")
        await CLOCK.sleep(60)
        assert not cluster.volume.move.final_snapshot_id
        assert CLOCK.wall_ms() - cluster.standby.captured_at_ms < 10_000


@pytest.mark.extended
@virtually
@pytest.mark.parametrize(("target", "end"), [("n2", "download"), ("n2", "timeout"), ("n3", "shutdown")])
async def test_the_task_keeps_running_while_the_target_downloads_its_image(target, end):
    async with protected_cluster() as cluster:
        tasks = cluster.cluster.wanted()
        cluster.pools.downloading.add(target)
        await move(cluster, target)
        await CLOCK.sleep(590 if end == "timeout" else 90)
        assert cluster.cluster.wanted() == tasks
        assert CLOCK.wall_ms() - cluster.standby.captured_at_ms < 20_000
        if end == "download":
            cluster.pools.downloading.clear()
        elif end == "shutdown":
            cluster.shutting_down.add("n1")
        await cluster.wait_for_task(target)
