"""Determine which containers may resolve and connect to a workload that sets `networks`.

A workload without `networks` is in the `cluster` network, and workloads in `cluster` are reachable by everyone. All
other workloads are private. Only containers that share a network with a private workload can reach it.

A network has a cluster-wide ID: NAMESPACE/NAME for an entry of `networks`, and /NAME for a shared network. An entry
NAMESPACE/NAME of `sharedNetworks` is such an ID, so it joins a network of another namespace.

A container is identified by its IP address on its own node. An unidentified container belongs to no network, so its
address is allocated before it starts.
"""

from __future__ import annotations

import zlib
from collections.abc import Collection, Iterable, Iterator, Mapping
from ipaddress import IPv4Network
from typing import NamedTuple

from cloudless.core.model import TaskState
from cloudless.core.model.container import is_preview
from cloudless.core.network.internal_dns.docker_networks import CLUSTER
from cloudless.core.network.kernel.local_task_ports import ACTIVE_STATES, attempt_key
from cloudless.core.network.service_map import MappedService, ServiceMap
from cloudless.core.tasks.state_machine_types import LocalTask


class Member(NamedTuple):
    """A container on this node that needs network rules of its own. `networks` contains network IDs.

    `internal` is true for a container with `internalOnly`, and `on_host` for a container with `hostNetwork`. `address`
    is empty for the latter, and for an internal container whose address is unknown.
    """

    address: str
    service: tuple[str, str]
    networks: tuple[str, ...]
    internal: bool = False
    on_host: bool = False
    preview: bool = False


def is_private(service: MappedService) -> bool:
    return bool(service.networks) and CLUSTER not in service.networks


def list_networks(service: MappedService) -> tuple[str, ...]:
    """Return the IDs of a service's `networks`, in the same order, followed by the IDs of its shared networks."""
    own = (f"{service.namespace}/{name}" for name in service.networks)
    return (*own, *map(to_shared_id, service.shared_networks))


def to_shared_id(entry: str) -> str:
    """Return the network ID for an entry of `sharedNetworks`."""
    return entry if "/" in entry else f"/{entry}"


def list_static_addresses(service: MappedService) -> Iterator[tuple[str, str]]:
    """Yield the network ID and the address for each of a service's static addresses."""
    for name, network in zip((*service.networks, *service.shared_networks), list_networks(service), strict=True):
        if name in service.static_addresses:
            yield network, service.static_addresses[name]


def map_networks(services: ServiceMap) -> dict[tuple[str, str], tuple[str, ...]]:
    return {
        (service.namespace, service.name): list_networks(service)
        for service in services.services
        if service.networks or service.shared_networks
    }


def list_members(
    services: ServiceMap,
    tasks: Iterable[LocalTask],
    reserved: Mapping[str, str],
    containers: Mapping[str, tuple[str, ...]],
) -> tuple[Member, ...]:
    """Return the containers on this node that need network rules of their own.

    `reserved` holds the preallocated addresses, and `containers` holds the addresses that Docker reported. Both are
    keyed by `attempt_key`.
    """
    networks, members = map_networks(services), set()
    with_static = {service.namespace for service in services.services if service.static_addresses}
    for task in (task for task in tasks if task.state in ACTIVE_STATES):
        service, key = (task.desired.namespace, task.desired.workload), attempt_key(task.id, task.attempt)
        container = task.desired.spec.container
        if container.host_network and task.desired.namespace in with_static:
            members.add(Member("", service, (), on_host=True))
        elif container.restricts_egress or service in networks:
            known = containers.get(key) or (reserved.get(key, ""),)
            addresses = [address for address in known if address and ":" not in address]
            # A starting task has no address only while it has no container.
            if container.restricts_egress and not addresses and task.state is not TaskState.STARTING:
                addresses = [""]
            joined = networks.get(service, ())
            is_confined = container.restricts_egress and is_preview(container)
            members |= {
                Member(address, service, joined, container.internal_only, preview=is_confined) for address in addresses
            }
    return tuple(sorted(members))


def choose_address(subnet: IPv4Network, key: str, taken: Collection[str]) -> str:
    """Return an unused IP address in `subnet` for a new container, or "" if there is none.

    The address comes from the upper half of the subnet, because Docker allocates from the lower half first.
    """
    count = subnet.num_addresses // 2 - 1
    first = zlib.crc32(key.encode())
    candidates = (str(subnet[-2 - (first + step) % count]) for step in range(count))
    return next((address for address in candidates if address not in taken), "")
