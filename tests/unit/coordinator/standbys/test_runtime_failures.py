"""A volume leaves a node whose Docker has failed, without loss and only if that restores its service."""

import pytest

from cloudless.core.model import TaskState
from cloudless.core.monitoring.problems.node_contents import ContentsIndex
from cloudless.core.standbys.evacuations import describe_runtime_move
from cloudless.rpc.v1.node_pb2 import UpdateNodeRequest
from tests.harness.virtual_time import eventually, virtually
from tests.unit.coordinator.leading import CLOCK
from tests.unit.coordinator.standbys.protected_cluster import AUTO, DATA, LOG, MANUAL, NAME, protected_cluster

CONTAINER = {"executor": "docker", "image": "db"}


@virtually
async def test_a_group_moves_after_the_grace_period_and_does_not_move_back():
    async with protected_cluster(volumes=(DATA, LOG), **CONTAINER) as cluster:
        cluster.without_docker = {"n1": "exited"}
        await CLOCK.sleep(29)
        assert "Keep n1 running" in describe_runtime_move(cluster.view, "default", NAME)
        assert (cluster.volume.node_id, cluster.volume.move) == ("n1", None)
        await cluster.wait_for_task("n3", within_s=10)
        cluster.without_docker = {}
        assert (len(cluster.group.ids), cluster.volume.failovers) == (2, ())
        assert list(cluster.volume.evacuated_at_ms) == ["n1"]
        await cluster.set_online("n2", False)
        await cluster.wait_for_standby("n1", within_s=150)
        cluster.without_docker = {"n3": "exited"}
        await CLOCK.sleep(60)
        assert cluster.volume.node_id == "n3"


async def move_away_and_rebuild_standby(cluster):
    """Leave the volume on n3, with its standby on n1, where Docker has failed before."""
    cluster.without_docker = {"n1": "exited"}
    await cluster.wait_for_task("n3", within_s=40)
    cluster.without_docker = {}
    await cluster.set_online("n2", False)
    await cluster.wait_for_standby("n1", within_s=150)
    await cluster.restart_leader()


@pytest.mark.extended
@virtually
@pytest.mark.parametrize("fault", ["docker", "disk"])
async def test_a_new_leader_does_not_move_a_group_back_within_15_minutes(fault):
    async with protected_cluster(**CONTAINER) as cluster:
        await move_away_and_rebuild_standby(cluster)
        if fault == "docker":
            cluster.without_docker = {"n3": "exited"}
        else:
            cluster.broken_pools = {"n3": 1}
        await CLOCK.sleep(700 if fault == "docker" else 30)
        assert cluster.volume.node_id == "n3"
        if fault == "disk":
            assert "left node n1 after a fault" in cluster.standby.failover_wait
        else:
            await cluster.wait_for_task("n1", within_s=220)


@virtually
@pytest.mark.parametrize(("has_other_node", "target"), [(True, "n2"), (False, "n1")])
async def test_a_drain_returns_to_a_failed_node_only_as_a_last_resort(has_other_node, target):
    async with protected_cluster(**CONTAINER) as cluster:
        await move_away_and_rebuild_standby(cluster)
        await cluster.set_online("n2", has_other_node)
        await cluster.nodes.UpdateNode(UpdateNodeRequest(node_id="n3", draining=True, cordoned=True), None)
        await cluster.wait_for_task(target)
        assert list(cluster.volume.evacuated_at_ms) == ["n1"]


@virtually
async def test_a_failed_move_is_repeated_although_its_task_has_ended():
    async with protected_cluster(**CONTAINER) as cluster:
        cluster.pools.failing.add("clone")
        cluster.without_docker = {"n1": "exited"}
        await eventually(lambda: cluster.volume.move and cluster.volume.move.fault, within_s=120)
        cluster.pools.failing.clear()
        await cluster.wait_for_task("n3")


@virtually
@pytest.mark.parametrize(
    ("protection", "failures"),
    [(MANUAL, {"n1": "exited"}), (AUTO, {"n1": "serving"}), (AUTO, {"n1": "exited", "n2": "exited"})],
)
async def test_a_volume_stays_if_it_is_manual_or_serves_or_most_nodes_have_failed(protection, failures):
    async with protected_cluster(protection, **CONTAINER) as cluster:
        cluster.without_docker = failures
        await CLOCK.sleep(60)
        assert describe_runtime_move(cluster.view, "default", NAME) == ""
        assert (cluster.volume.node_id, cluster.volume.move) == ("n1", None)


@virtually
async def test_a_container_that_does_not_exit_keeps_its_volume_until_the_host_is_off():
    async with protected_cluster(**CONTAINER) as cluster:
        cluster.without_docker = {"n1": "hung"}
        await CLOCK.sleep(120)
        assert cluster.volume.node_id == "n1"
        assert "cannot be stopped" in cluster.volume.move.fault
        await cluster.set_online("n1", False)
        await cluster.wait_for_task("n3")


@virtually
async def test_a_job_that_may_have_finished_is_not_repeated_on_the_standby():
    async with protected_cluster(restartPolicy="NEVER", **CONTAINER) as cluster:
        cluster.without_docker = {"n1": "exited"}
        await CLOCK.sleep(60)
        assert (cluster.volume.node_id, cluster.volume.move) == ("n1", None)


@virtually
@pytest.mark.parametrize(("replicas", "node_id"), [(1, "n3"), (0, "n1")])
async def test_a_volume_whose_task_a_release_has_stopped_moves_if_a_replica_waits(replicas, node_id):
    async with protected_cluster(**CONTAINER) as cluster:
        cluster.without_docker = {"n1": "exited"}
        await CLOCK.sleep(2)
        await cluster.apply("v2", volumes=[DATA], replicas=replicas, **CONTAINER)
        await CLOCK.sleep(20)
        assert not cluster.cluster.wanted()
        await CLOCK.sleep(30)
        assert cluster.volume.node_id == node_id


@virtually
async def test_the_volume_of_a_completed_job_stays():
    async with protected_cluster(restartPolicy="NEVER", **CONTAINER) as cluster:
        cluster.wanted_state = TaskState.COMPLETED
        await CLOCK.sleep(2)
        cluster.without_docker = {"n1": "exited"}
        await CLOCK.sleep(60)
        assert (cluster.volume.node_id, cluster.volume.move) == ("n1", None)


def describe_takeover(cluster, may_see=lambda namespace: True):
    return list(ContentsIndex(cluster.view, may_see).get("n1").describe_takeover("n1", is_data_readable=True))


@virtually
async def test_the_advice_names_the_services_that_have_moved():
    async with protected_cluster(**CONTAINER) as cluster:
        cluster.without_docker = {"n1": "exited"}
        await CLOCK.sleep(20)
        assert describe_takeover(cluster) == [
            f"Keep n1 running. The cluster tries to move default/{NAME} without loss."
        ]
        await cluster.wait_for_task("n3")
        assert describe_takeover(cluster) == ["The cluster has moved default/web off n1."]
        assert describe_takeover(cluster, lambda namespace: False) == []
