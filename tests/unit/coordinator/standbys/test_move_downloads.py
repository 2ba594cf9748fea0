"""The tasks of a protected volume stop for a planned change only after their next node has their images."""

import pytest

from cloudless.core.model import SwitchPhase
from tests.harness.virtual_time import eventually, virtually
from tests.unit.coordinator.leading import CLOCK
from tests.unit.coordinator.standbys.planned_moves_fixtures import drain, move
from tests.unit.coordinator.standbys.protected_cluster import AUTO, protected_cluster

CONTAINER = {"executor": "docker", "image": "db"}


async def set_downloads(cluster, **states):
    cluster.downloads = states
    await CLOCK.sleep(1)


@virtually
async def test_a_move_waits_for_the_download_also_after_a_leader_change():
    async with protected_cluster(**CONTAINER) as cluster:
        tasks = cluster.cluster.wanted()
        await set_downloads(cluster, n2="pending")
        await move(cluster, "n2")
        await cluster.restart_leader()
        await CLOCK.sleep(30)
        assert cluster.volume.move.awaits_downloads
        assert cluster.cluster.wanted() == tasks
        await set_downloads(cluster, n2="completed")
        await cluster.wait_for_task("n2")


@virtually
async def test_a_drain_keeps_the_task_and_selects_another_node_if_a_download_fails():
    async with protected_cluster(**CONTAINER) as cluster:
        tasks = cluster.cluster.wanted()
        await set_downloads(cluster, n2="completed", n3="failed")
        await drain(cluster)
        await eventually(lambda: cluster.volume.move and cluster.volume.move.fault)
        assert cluster.volume.move.fault.startswith("node n3 cannot download image db: ")
        assert cluster.cluster.wanted() == tasks
        await cluster.wait_for_task("n2")


@virtually
@pytest.mark.parametrize("state", ["pending", "failed"])
@pytest.mark.parametrize("fault", ["power", "docker", "shutdown"])
async def test_a_task_that_is_down_does_not_wait_for_a_download(fault, state):
    async with protected_cluster(**CONTAINER) as cluster:
        await set_downloads(cluster, n3=state)
        if fault == "power":
            await cluster.set_online("n1", False)
        elif fault == "docker":
            cluster.without_docker = {"n1": "exited"}
        else:
            cluster.shutting_down.add("n1")
        await cluster.wait_for_task("n3", within_s=40)


@virtually
async def test_a_conversion_does_not_stop_a_task_whose_image_is_unavailable():
    async with protected_cluster(None, **CONTAINER) as cluster:
        tasks = cluster.cluster.wanted()
        await set_downloads(cluster, n1="pending")
        await cluster.protect(AUTO)
        await CLOCK.sleep(5)
        assert cluster.volume.switch.message == "node n1 is downloading image db"
        await set_downloads(cluster, n1="failed")
        assert cluster.volume.switch.phase is SwitchPhase.FAILED
        assert cluster.cluster.wanted() == tasks
        await set_downloads(cluster, n1="completed")
        await cluster.wait_for_standby("n3", within_s=90)
