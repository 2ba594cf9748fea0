"""The setup that `test_bind_mounts` shares with other test modules."""

from cloudless.adapters.host.procfs import boot_id
from cloudless.client.transport import rpc_catalog
from cloudless.rpc.v1 import node_pb2


def set_local_node(coordinator, local, address="127.0.0.1:8090"):
    info = {name: {"boot_id": boot_id() if name == local else name, "executors": ["docker"]} for name in ("n1", "n2")}
    nodes = [node_pb2.Node(id=name, info={**fields, "address": address}) for name, fields in info.items()]
    coordinator.answer(rpc_catalog.LIST_NODES, node_pb2.ListNodesResponse(nodes=nodes))
