"""The Docker networks of containers: what they are called, and which addresses they get.

A namespace has a network of its own. Docker's pools last for about thirty, so subnets are cut from a range of ours.
"""

from __future__ import annotations

import hashlib
from collections.abc import Collection
from contextlib import suppress
from ipaddress import IPv4Network

from cloudless.core.model import ContainerSettings
from cloudless.core.network.names.domains import full_name
from cloudless.core.network.service_map import MappedService, ServiceMap

BRIDGE_PREFIX = "br-cl"
SUBNET_BITS = 23
CLUSTER = "cluster"
"""Among a workload's `networks`: everybody finds it."""
NODE = "node"
"""Owns the networks of kernel mode, where one agent has the host. Those of plain mode belong to a cluster's id."""


def bridge_name(namespace: str) -> str:
    """Return the interface of a namespace's containers in kernel mode: the name server tells by it who asks."""
    return BRIDGE_PREFIX + _digest(namespace)[:10]


def network_name(owner: str, namespace: str) -> str:
    """Return the network of a namespace ("": that of all) of an owner."""
    return "_".join(filter(None, ("cloudless", NODE if owner == NODE else _digest(owner)[:10], namespace)))


def plan_aliases(domain: str, service: MappedService, container: ContainerSettings) -> dict[str, tuple[str, ...]]:
    """Return a container's names in plain mode, by the namespace of each network that it is on ("": that of all).

    Each of its workload's `networks` is one more. A private workload has no names but there.
    """
    if container.host_network:
        return {}
    short = (service.name, *service.aliases)
    full = tuple(full_name(domain, service.namespace, name) for name in short)
    is_public = not service.networks or CLUSTER in service.networks
    own = {service.namespace: (*short, *full) if is_public else ()}
    own |= {f"{service.namespace}_{name}": (*short, *full) for name in service.networks if name != CLUSTER}
    # Docker answers for a host name on all of a container's networks: it could be another namespace's `db`.
    return own if container.hostname else {**own, "": full if is_public else ()}


def list_avoided(services: ServiceMap) -> list[IPv4Network]:
    """Return what the cluster uses, and a bridge must therefore not hide."""
    avoided = []
    for text in (services.service_range, *(node.host for node in services.nodes)):
        with suppress(ValueError):
            avoided.append(IPv4Network(text))
    return avoided


def choose_subnet(network: str, within: str, taken: Collection[IPv4Network]) -> str:
    """Return a free subnet for a network, "" if there is none.

    Agents that make the same network at once choose the same, and the engine gives it to only one of them.
    """
    subnets = list(IPv4Network(within).subnets(new_prefix=SUBNET_BITS))
    first = int(_digest(network), 16) % len(subnets)
    free = (one for one in subnets[first:] + subnets[:first] if not any(map(one.overlaps, taken)))
    return str(next(free, ""))


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()
