"""The setup that `test_planned_moves` shares with other test modules."""

from cloudless.core.orchestration.volumes.move_requests import plan_volume_move
from cloudless.core.standbys.groups import list_group_tasks
from cloudless.rpc.v1.node_pb2 import UpdateNodeRequest
from tests.harness.virtual_time import eventually
from tests.unit.coordinator.leading import CLOCK
from tests.unit.coordinator.standbys.protected_cluster import NAME


async def move(cluster, node_id):
    await cluster.commit(plan_volume_move(cluster.view, "default", NAME, node_id, "order", CLOCK.wall_ms(), {}).change)


async def drain(cluster, draining=True):
    return await cluster.nodes.UpdateNode(UpdateNodeRequest(node_id="n1", draining=draining, cordoned=draining), None)


async def wait_for_stop(cluster):
    await eventually(lambda: not list_group_tasks(cluster.view, cluster.group), within_s=60)


def track_complete_snapshots(cluster):
    """Return a set that receives the IDs of the snapshots that are taken while no task can write."""
    ids, capture = set(), cluster.pools.capture

    async def track(disk, snapshots, *, final=False):
        if final and not list_group_tasks(cluster.view, cluster.group):
            ids.add(snapshots[0].id)
        await capture(disk, snapshots, final=final)

    cluster.pools.capture = track
    return ids
