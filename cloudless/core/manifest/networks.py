"""Parse and validate the manifest fields for shared networks, static addresses and restricted network access."""

from __future__ import annotations

import re
from ipaddress import IPv4Address

from cloudless.core.manifest.fields.value_types import TextMap
from cloudless.core.manifest.names import NETWORKS_MAX
from cloudless.core.model import WorkloadSpec
from cloudless.core.name_patterns import NAME_PATTERN, PLAIN_NAME
from cloudless.core.text.field_reader import Fields, describe

SHARED_NETWORK = re.compile(rf"[A-Za-z0-9][A-Za-z0-9_.-]{{0,254}}|{NAME_PATTERN.pattern}/{PLAIN_NAME.pattern}")
_SHARED_NETWORK_DESCRIPTION = "a name of 1 to 255 letters, digits, '_', '.' or '-', or NAMESPACE/NETWORK"
STATIC_ADDRESSES = TextMap(SHARED_NETWORK, "the name of a network", NETWORKS_MAX, 64)


def read_shared_networks(fields: Fields, name: str) -> tuple[str, ...]:
    networks = []
    for path, network in fields.items(name, count_max=NETWORKS_MAX):
        if isinstance(network, str) and SHARED_NETWORK.fullmatch(network):
            networks.append(network)
        else:
            fields.problems.add(path, f"must be {_SHARED_NETWORK_DESCRIPTION}, not {describe(network)}")
    return tuple(dict.fromkeys(networks))


def read_static_addresses(fields: Fields, name: str) -> dict[str, str]:
    addresses = STATIC_ADDRESSES.read(fields, name)
    for network, address in addresses.items():
        if not is_unicast_ipv4(address):
            message = f"must be a unicast IPv4 address such as 172.20.0.5, not {describe(address)}"
            fields.problems.add(f"{fields.at(name)}.{network}", message)
    return addresses


def is_unicast_ipv4(text: str) -> bool:
    try:
        address = IPv4Address(text)
    except ValueError:
        return False
    return not (address.is_loopback or address.is_multicast or address.is_unspecified or address.is_reserved)


def check_networks(spec: WorkloadSpec, fields: Fields) -> None:
    """Report network settings that conflict with each other."""
    service, container = spec.service, spec.container
    for network in service.static_addresses:
        path = fields.at(f"staticAddresses.{network}")
        if network not in (*service.networks, *service.shared_networks):
            fields.problems.add(path, "the workload is not in this network; add it to `networks` or `sharedNetworks`")
        elif not spec.ports and not container.discover_ports:
            fields.problems.add(path, "this field requires `spec.ports` or `discoverPorts`, which select the ports")
    if container.internal_only and container.host_network:
        message = "this field is not allowed with `hostNetwork`, because the node's own traffic cannot be restricted"
        fields.problems.add(fields.at("internalOnly"), message)
    conflicts = {
        "ports": spec.ports,
        "discoverPorts": container.discover_ports,
        "hostNetwork": container.host_network,
        "internalOnly": container.internal_only,
    }
    for name, is_set in conflicts.items() if container.no_network else ():
        if is_set:
            message = "this field is not allowed with `noNetwork`, because the container has no network"
            fields.problems.add(fields.at(name), message)
