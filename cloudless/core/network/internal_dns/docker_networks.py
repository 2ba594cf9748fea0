"""Choose the names and subnets of the Docker networks that containers use.

Each namespace has its own network. Docker's default address pools are enough for only about thirty networks, so subnets
are allocated from a range that cloudless manages.
"""

from __future__ import annotations

import hashlib
from collections.abc import Collection
from contextlib import suppress
from ipaddress import IPv4Network

from cloudless.core.network.service_map import ServiceMap

BRIDGE_PREFIX = "br-cl"
SUBNET_BITS = 23
CLUSTER = "cluster"
"""The entry in a workload's `networks` that makes the workload visible to the whole cluster."""
NODE = "node"
"""The owner of the Docker networks in kernel mode, where a host has only one agent.

In plain mode, the owner is the cluster ID.
"""


def bridge_name(namespace: str) -> str:
    """Return the name of the Linux bridge that connects a namespace's containers. The bridge is used in kernel mode.

    The name server uses the interface to determine the namespace of a client.
    """
    return BRIDGE_PREFIX + _digest(namespace)[:10]


def network_name(owner: str, namespace: str) -> str:
    """Return the name of the Docker network that an agent creates for a namespace.

    An empty `namespace` selects the network that all namespaces share.
    """
    return "_".join(filter(None, ("cloudless", NODE if owner == NODE else _digest(owner)[:10], namespace)))


def list_reserved_networks(services: ServiceMap) -> list[IPv4Network]:
    """Return the IP ranges that a new Docker subnet must not overlap. The cluster already uses these ranges."""
    avoided = []
    for text in (services.service_range, *(node.host for node in services.nodes)):
        with suppress(ValueError):
            avoided.append(IPv4Network(text))
    return avoided


def choose_subnet(network: str, within: str, taken: Collection[IPv4Network]) -> str:
    """Return a free subnet for a Docker network, or "" if there is none.

    Agents that create the same network concurrently choose the same subnet, and Docker lets only one of them succeed.
    """
    subnets = list(IPv4Network(within).subnets(new_prefix=SUBNET_BITS))
    first = int(_digest(network), 16) % len(subnets)
    free = (subnet for subnet in subnets[first:] + subnets[:first] if not any(map(subnet.overlaps, taken)))
    return str(next(free, ""))


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()
