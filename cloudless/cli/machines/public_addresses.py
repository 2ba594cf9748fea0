"""Use the global SSH address of a host behind NAT or in a private network as its public address.

Only a host that joins the cluster is labeled, so an upgrade never changes a DNS record.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from ipaddress import ip_address

from cloudless.cli.machines.preparation.addresses import find_ssh_host
from cloudless.cli.machines.remote_host import Machine
from cloudless.cli.options.client_options import Options
from cloudless.client.operations.network.route_probe import resolve_host
from cloudless.client.operations.nodes import label_node, list_nodes
from cloudless.core.cluster.seeds.addresses import is_ip, split_address
from cloudless.core.model.node import PUBLIC_ADDRESS_LABEL
from cloudless.core.network.public_dns.node_addresses import ADDRESS_LABELS, has_detected_address
from cloudless.errors import CloudlessError
from cloudless.rpc.v1.node_pb2 import Node


def find_public_addresses(machines: Iterable[Machine]) -> dict[str, str]:
    """Return the global SSH addresses by node ID. An address that several hosts share belongs to a gateway."""
    addresses = {machine.id: _find_global_address(machine) for machine in machines if not machine.error}
    counts = Counter(addresses.values())
    return {name: address for name, address in addresses.items() if address and counts[address] == 1}


def is_global(address: str) -> bool:
    return is_ip(address) and ip_address(address).is_global


def store_public_address(options: Options, machine: Machine, address: str, *, is_new: bool = True) -> None:
    """Label the node of a new host, or print the command for an existing host. Errors are warnings."""
    command = f"cloudless node label {machine.id} {PUBLIC_ADDRESS_LABEL}={address}"
    try:
        with options.client() as client:
            if not _needs_label(machine.id, address, list_nodes(client)):
                return
            if is_new:
                label_node(client, machine.id, dict.fromkeys(ADDRESS_LABELS, address))
                machine.report(f"the public address is {address} (node label {PUBLIC_ADDRESS_LABEL})")
            else:
                machine.report(f"note: if visitors reach this host at {address}, run `{command}`")
    except CloudlessError as error:
        machine.report(f"warning: cannot store the public address: {error.message}; run `{command}`")


def _find_global_address(machine: Machine) -> str:
    """Prefer IPv4. A name with several addresses does not identify one host."""
    name = find_ssh_host(machine)
    addresses = list(filter(is_global, resolve_host(name))) if name else []
    candidates = [address for address in addresses if ":" not in address] or addresses
    return candidates[0] if len(candidates) == 1 else ""


def _needs_label(node_id: str, address: str, nodes: list[Node]) -> bool:
    if any(node.spec.labels.get(PUBLIC_ADDRESS_LABEL) == address and node.phase != "OFFLINE" for node in nodes):
        return False
    node = next((node for node in nodes if node.id == node_id), None)
    if node is None or (node.info.address and is_global(split_address(node.info.address)[0])):
        return False
    return PUBLIC_ADDRESS_LABEL not in node.spec.labels or has_detected_address(node.spec.labels)
