"""Wait until the nodes have applied the cluster's encryption setting."""

from __future__ import annotations

from collections.abc import Mapping

from cloudless.client.operations.network.settings import get_network
from cloudless.client.operations.polling import wait_for
from cloudless.client.progress import warn
from cloudless.client.transport.pagination import pages
from cloudless.client.transport.rpc_catalog import LIST_NODES
from cloudless.client.transport.sync_client import Client
from cloudless.core.model.network.encryption import ABSENT, ENFORCING, OFF, ON, NetworkEncryption, NodeTunnel
from cloudless.core.network.encryption.tunnel_status import OFF_COMMAND, join_reasons, list_failures, list_unconfirmed
from cloudless.errors import Conflict
from cloudless.rpc.codec import from_message
from cloudless.rpc.v1.network_pb2 import GetNetworkResponse
from cloudless.rpc.v1.node_pb2 import ListNodesRequest

TIMEOUT_S = 120.0


def wait_for_encryption(client: Client, state: str) -> GetNetworkResponse:
    """Wait until all online nodes are in the state "on" or "off". Raises Conflict or WaitTimeout."""

    def poll() -> tuple[bool, tuple[GetNetworkResponse, list[str]], str]:
        network = get_network(client)
        nodes = [
            node
            for page in pages(client, LIST_NODES, ListNodesRequest())
            for node in page.nodes
            if node.HasField("info")
        ]
        tunnels = {n.id: from_message(n.info.network.tunnel, NodeTunnel) for n in nodes if n.phase != "OFFLINE"}
        pending = _find_pending(from_message(network.settings.encryption, NetworkEncryption), tunnels, state)
        offline = [
            node.id
            for node in nodes
            if node.id not in tunnels
            and node.info.network.tunnel.stage not in (ABSENT, ENFORCING if state == ON else ABSENT)
        ]
        return not pending, (network, offline), pending

    network, offline = wait_for(poll, TIMEOUT_S, f"encryption is {state}")
    if offline:
        warn(f"these offline nodes have not switched, so their tasks are unreachable: {', '.join(offline)}")
    return network


def _find_pending(setting: NetworkEncryption, tunnels: Mapping[str, NodeTunnel], state: str) -> str:
    if setting.state == OFF and any(tunnel.stage != ABSENT or tunnel.error for tunnel in tunnels.values()):
        return "the nodes are removing their tunnels"
    if (setting.state == OFF) != (state == OFF):
        reason = setting.error or "another request has changed the setting"
        raise Conflict(f"cannot turn encryption {state}: {reason}", hint="remove the cause and repeat the command")
    if state == OFF:
        return ""
    if setting.state == ON and (failures := list_failures(tunnels)):
        raise Conflict(
            f"encryption is on, but {join_reasons(failures)}", hint=f"remove the cause, or run {OFF_COMMAND}"
        )
    if any(tunnel.public_key and tunnel.key_generation != setting.key_generation for tunnel in tunnels.values()):
        return "the nodes are creating new keys"
    if setting.state != ON or any(list_unconfirmed(tunnels)):
        return "the nodes are testing their tunnels"
    return "" if all(tunnel.stage == ENFORCING for tunnel in tunnels.values()) else "the nodes are switching"
