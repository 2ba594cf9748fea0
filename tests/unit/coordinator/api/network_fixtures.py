"""The setup that `test_network` shares with other test modules."""

from cloudless.coordinator.api.network.settings import NetworkSettingsHandlers
from cloudless.core import keys
from cloudless.core.model import NodeNetwork, NodeStatus, Reachability
from cloudless.rpc.v1 import network_pb2 as pb
from tests.harness.builders import build_node
from tests.unit.coordinator.api.privileges_fixtures import CONTEXT
from tests.unit.coordinator.api.scheduler_fixtures import build_access

WORKING = NodeNetwork(http_port=80, https_port=443)


async def add_node(made, number, network):
    name = f"n{number}"
    info = build_node(name, address=f"10.0.0.{number}:8090", network=network)
    await made.cluster.put(keys.node_info(name), info)
    await made.cluster.put(keys.node_status(name), NodeStatus(reachability=Reachability.REACHABLE))
    await made.cluster.replica.linearize(timeout_s=1)


def setter(made):
    calls = NetworkSettingsHandlers(build_access(made.cluster))
    return lambda **fields: calls.SetNetwork(pb.SetNetworkRequest(**fields), CONTEXT)
