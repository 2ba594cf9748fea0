"""Find the node that runs on this machine.

The boot ID identifies only the kernel, which containers share. The node's address or name has to confirm the match.
"""

from __future__ import annotations

import socket
from collections.abc import Sequence
from typing import TYPE_CHECKING, NamedTuple

from cloudless.adapters.host.local_address import is_own_address
from cloudless.adapters.host.procfs import boot_id
from cloudless.core.cluster.seeds.common_ports import is_local as is_loopback

if TYPE_CHECKING:
    from cloudless.rpc.v1.node_pb2 import Node


class LocalNode(NamedTuple):
    """`id` is empty if no node runs on this machine. Unless `is_certain`, the node may have another file system."""

    id: str = ""
    is_certain: bool = False


def find_local_node(nodes: Sequence[Node]) -> LocalNode:
    """If several nodes run on this machine, as in a dev cluster, prefer a node that can run containers."""
    try:
        local_boot_id = boot_id()
    except OSError:
        return LocalNode()
    same_kernel = [node for node in nodes if node.info.boot_id == local_boot_id]
    same_network = [node for node in same_kernel if is_own_address(node.info.address)]
    if same_network and all(is_loopback(node.info.address) for node in same_network):
        return LocalNode(_select_preferred(same_network), is_certain=True)
    # A node behind NAT advertises an address that none of its interfaces has.
    matches = [node for node in same_network or same_kernel if _has_local_host_name(node)] or same_network
    if matches:
        return LocalNode(_select_preferred(matches), is_certain=len(matches) == 1)
    return LocalNode(same_kernel[0].id) if len(same_kernel) == 1 else LocalNode()


def _has_local_host_name(node: Node) -> bool:
    return socket.gethostname().lower() in (node.id, node.info.name.lower())


def _select_preferred(nodes: Sequence[Node]) -> str:
    return min(nodes, key=lambda node: ("docker" not in node.info.executors, node.phase != "READY", node.id)).id
