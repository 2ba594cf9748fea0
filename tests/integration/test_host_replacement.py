"""The cluster's side of `node add --replace`: an agent with an empty disk takes the name of a dead node."""

import pytest

from cloudless.cli.machines.replacement import try_release
from cloudless.cli.machines.replacement_plan import ReplacementPlan
from cloudless.client.transport.rpc_catalog import GET_STATUS, LIST_VOLUMES, REMOVE_NODE, UPDATE_NODE
from cloudless.rpc.v1.cluster_pb2 import GetStatusRequest
from cloudless.rpc.v1.node_pb2 import RemoveNodeRequest, UpdateNodeRequest
from cloudless.rpc.v1.volume_pb2 import ListVolumesRequest
from tests.integration.cluster import manifest_of
from tests.integration.cluster_spec import with_timers
from tests.integration.timers import FAST_NODE_TIMEOUT

pytestmark = [pytest.mark.integration, pytest.mark.root]


@with_timers(FAST_NODE_TIMEOUT)
def test_a_volume_is_released_after_a_new_agent_has_taken_the_name_of_its_node(cluster, tmp_path):
    def volume():
        (only,) = cluster.call(LIST_VOLUMES, ListVolumesRequest()).volumes
        return only

    starts = tmp_path / "starts"
    command = ["sh", "-c", f"echo row >> /mnt/rows; wc -l < /mnt/rows >> {starts}; exec sleep 1000000"]
    data = {"name": "data", "mountPath": "/mnt", "persistent": True}
    cluster.apply(manifest_of("db", command=command, volumes=[data], securityContext={"runAsNonRoot": False}))
    cluster.until(lambda: starts.exists() and starts.read_text(), "the task has written to its volume")
    name = volume().node_id
    cluster.kill(name)
    cluster.kill_tasks(name)
    cluster.until(lambda: volume().state == "OFFLINE", "the node is offline")
    lost = volume()
    plan = ReplacementPlan(old_name=name, new_name=name, roles=("agent",), node=None, member=None, volumes=(lost,))
    assert try_release(cluster.client(), plan, lost)[:2] == (False, False)

    cluster.empty(name)
    cluster.start(name)
    cluster.until(lambda: volume().state == "LOST", "the new agent has connected")
    assert starts.read_text().split() == ["1"]
    cluster.until(lambda: try_release(cluster.client(), plan, lost)[1], "the volume is released")
    cluster.until(lambda: starts.read_text().split() == ["1", "1"], "the task has started with an empty volume")
    assert try_release(cluster.client(), plan, lost)[:2] == (True, False)

    cluster.call(UPDATE_NODE, UpdateNodeRequest(node_id="prepared", set_labels={"disk": "ssd"}, create=True))
    assert cluster.phases()["prepared"] == "ENROLLING"
    assert cluster.call(GET_STATUS, GetStatusRequest()).nodes_ready == len(cluster.agents)
    cluster.call(REMOVE_NODE, RemoveNodeRequest(node_id="prepared"))
