"""Who may find and reach a workload that has `networks`.

A workload without any is in `cluster`, and whoever is in `cluster` is reached by all. Any other is private: it is for
the containers of its namespace that share a network with it. A container is known by its address, on its own node. One
that is not known is in no network, so it has to be known before it starts: its address is chosen for it.
"""

from __future__ import annotations

import zlib
from collections.abc import Collection, Iterable, Mapping
from ipaddress import IPv4Network
from typing import NamedTuple

from cloudless.core.network.kernel.own_tasks import LIVING, attempt_key
from cloudless.core.network.names.bridges import CLUSTER
from cloudless.core.network.service_map import MappedService, ServiceMap
from cloudless.core.tasks.local_task import LocalTask


class Member(NamedTuple):
    """A container of this node whose workload has networks, each as NAMESPACE/NETWORK."""

    address: str
    service: tuple[str, str]
    networks: tuple[str, ...]


def is_private(service: MappedService) -> bool:
    return bool(service.networks) and CLUSTER not in service.networks


def list_networks(service: MappedService) -> tuple[str, ...]:
    """Return a service's networks by names that no other namespace has."""
    return tuple(f"{service.namespace}/{name}" for name in service.networks)


def map_networks(services: ServiceMap) -> dict[tuple[str, str], tuple[str, ...]]:
    return {(one.namespace, one.name): list_networks(one) for one in services.services if one.networks}


def list_members(
    services: ServiceMap,
    tasks: Iterable[LocalTask],
    reserved: Mapping[str, str],
    containers: Mapping[str, tuple[str, ...]],
) -> tuple[Member, ...]:
    """Return the members among the node's tasks. Their addresses, chosen or told by Docker, are by `attempt_key`."""
    networks, found = map_networks(services), set()
    for task in tasks if networks else ():
        service, key = (task.desired.namespace, task.desired.workload), attempt_key(task.id, task.attempt)
        if task.state in LIVING and service in networks:
            addresses = containers.get(key) or (reserved.get(key, ""),)
            found |= {Member(one, service, networks[service]) for one in addresses if one and ":" not in one}
    return tuple(sorted(found))


def choose_address(subnet: IPv4Network, key: str, taken: Collection[str]) -> str:
    """Return a free address for an attempt, "" if there is none. It is of the upper half: Docker begins below."""
    count = subnet.num_addresses // 2 - 1
    first = zlib.crc32(key.encode())
    candidates = (str(subnet[-2 - (first + step) % count]) for step in range(count))
    return next((address for address in candidates if address not in taken), "")
