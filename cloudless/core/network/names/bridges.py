"""The Docker networks of containers: what they are called, and which addresses they get.

A namespace has a network of its own. Docker's pools last for about thirty, so subnets are cut from a range of ours.
"""

from __future__ import annotations

import hashlib
from collections.abc import Collection
from ipaddress import IPv4Network

BRIDGE_PREFIX = "br-cl"
SUBNET_BITS = 23


def bridge_name(namespace: str) -> str:
    """Return the interface of a namespace's containers in kernel mode: the name server tells by it who asks."""
    return BRIDGE_PREFIX + _digest(namespace)[:10]


def network_name(cluster_id: str, namespace: str) -> str:
    """Return the network of a namespace ("": that of all) in a cluster ("": on a node in kernel mode)."""
    return "_".join(filter(None, ("cloudless", _digest(cluster_id)[:10] if cluster_id else "node", namespace)))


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
