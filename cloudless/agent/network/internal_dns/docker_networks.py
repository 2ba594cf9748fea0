"""Choose the Docker networks for this node's containers, and remove unused networks.

In kernel mode, each namespace has one network without aliases. The network gives containers Docker's resolver at
127.0.0.11, and lets the name server determine the namespace of an unqualified name such as `db`.

In plain mode, Docker's resolver answers queries itself. It uses aliases on the namespace's network and fully qualified
names on a cluster-wide network. Agents that share a Docker engine share both networks.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable, Collection, Iterable
from contextlib import suppress
from ipaddress import IPv4Network
from typing import NamedTuple

from cloudless.adapters.docker import Engine
from cloudless.adapters.docker.networks import Networks
from cloudless.adapters.docker.query_schedule import QuerySchedule, list_interfaces
from cloudless.adapters.host.routing_table import read_routes
from cloudless.adapters.host.uplink import find_uplink_mtu
from cloudless.core.model import ContainerSettings
from cloudless.core.network.internal_dns.docker_aliases import plan_aliases
from cloudless.core.network.internal_dns.docker_networks import (
    NODE,
    SUBNET_BITS,
    bridge_name,
    list_reserved_networks,
    network_name,
)
from cloudless.core.network.kernel.host_network import is_loopback_address
from cloudless.core.network.service_map import MappedService, ServiceMap
from cloudless.core.tasks.state_machine_types import LocalTask
from cloudless.core.tasks.state_transitions import is_final
from cloudless.errors import ExecutorError, TemporaryError
from cloudless.settings import AgentSettings

SWEEP_PERIOD_S = 30.0
FINAL_SWEEP_TIMEOUT_S = 10.0
BRIDGE_MAX_AGE_S = 5.0
"""How long further containers use a network without a new query. This must be shorter than `SWEEP_PERIOD_S`, because
only a query protects an unused network from the next sweep.
"""


class _Bridge(NamedTuple):
    """A Docker network and the index of its interface. The index changes if the network is created again."""

    network: str
    interface_index: int
    expires_s: float


class ContainerNetworks:
    """Creates and removes Docker networks. Methods return networks in the format of `StartRequest.networks`."""

    def __init__(
        self, settings: AgentSettings, find_cluster_id: Callable[[], str], tasks: Collection[LocalTask] = ()
    ) -> None:
        self._tasks = tasks
        self._requested: set[tuple[str, str]] = set()
        """The namespace of each task that has started, with the name of each of its networks."""
        self._engine = Engine(settings.docker_host)
        self._networks = Networks(self._engine, settings.container_range)
        self._container_range = settings.container_range
        self._find_cluster_id = find_cluster_id
        self._may_have_networks = settings.docker != "false"
        self._bridges: dict[str, _Bridge] = {}
        self._schedule = QuerySchedule()

    async def ensure_bridge(self, services: ServiceMap, namespace: str) -> dict[str, tuple[str, ...]]:
        """Return the namespace's Docker bridge network, creating it if necessary. This network is used in kernel mode.
        Raises ExecutorError.
        """
        self._requested.add((namespace, network_name(NODE, namespace)))
        bridge, now_s = bridge_name(namespace), asyncio.get_running_loop().time()
        self._bridges = {name: known for name, known in self._bridges.items() if now_s < known.expires_s}
        if (known := self._bridges.get(bridge)) and known.interface_index == _find_interface_index(bridge):
            return {known.network: ()}
        network = await self._ensure(services, NODE, namespace, bridge)
        if not (index := _find_interface_index(bridge)):
            raise TemporaryError(
                "the agent cannot find the bridge interface of the Docker network; either Docker is running in "
                "rootless mode, or the agent is running in a container without host networking"
            )
        self._bridges[bridge] = _Bridge(network, index, now_s + BRIDGE_MAX_AGE_S)
        return {network: ()}

    def choose_binding_address(self, networks: Iterable[str]) -> str:
        """Return the address for the host ports of a container in kernel mode, or "" to use Docker's default.

        With `"ip": "127.0.0.1"` in daemon.json, no other node could reach the container. The agent overrides that
        setting, because its own rules protect private ports.
        """
        return "0.0.0.0" if any(map(is_loopback_address, map(self._networks.find_binding_address, networks))) else ""

    def find_subnet(self, namespace: str) -> IPv4Network | None:
        """Return the subnet of the Docker bridge network for a cloudless namespace, or None if Docker chose the subnet
        instead of the agent.

        If Docker chose the subnet, Docker also assigns all container addresses.
        """
        routes = (
            (network, mask.bit_count()) for link, network, mask in read_routes() if link == bridge_name(namespace)
        )
        subnets = (IPv4Network(route) for route in routes if route[1] == SUBNET_BITS)
        return next((subnet for subnet in subnets if subnet.subnet_of(IPv4Network(self._container_range))), None)

    async def ensure_shared(
        self, services: ServiceMap, service: MappedService, container: ContainerSettings
    ) -> dict[str, tuple[str, ...]]:
        """Return the container's Docker networks, creating them if necessary. These networks are used in plain mode,
        which has no nftables rules. Raises ExecutorError.
        """
        planned = plan_aliases(services, service, container).items()
        self._requested |= {(service.namespace, network_name(self._find_cluster_id(), key)) for key, _ in planned}
        return {await self._ensure(services, self._find_cluster_id(), namespace): names for namespace, names in planned}

    async def run(self) -> None:
        """Remove unused Docker networks periodically until canceled.

        A container that stops loses its interface, so no network can become unused while the interfaces stay the same.
        """
        while True:
            await asyncio.sleep(SWEEP_PERIOD_S)
            interfaces = list_interfaces()
            is_due = self._schedule.is_due(interfaces) or self._networks.has_unused()
            if is_due and await self._sweep(immediately=False):
                self._schedule.record_success(interfaces)

    async def tear_down(self) -> None:
        """Remove the cloudless Docker networks, except networks that another agent's containers still use."""
        with suppress(TimeoutError):
            async with asyncio.timeout(FINAL_SWEEP_TIMEOUT_S):
                await self._sweep(immediately=True)

    async def _ensure(self, services: ServiceMap, owner: str, namespace: str, bridge: str = "") -> str:
        mtu_max = find_uplink_mtu(node.host for node in services.nodes)
        try:
            return await self._networks.ensure(
                network_name(owner, namespace), owner, list_reserved_networks(services), bridge, mtu_max
            )
        finally:
            self._may_have_networks = True
            self._schedule.reset()

    def _list_needed(self) -> set[str]:
        """Return the networks of the assigned tasks. On a slow host, a start can outlast several sweeps."""
        namespaces = {task.desired.namespace for task in self._tasks if not is_final(task.state)}
        self._requested = {(namespace, name) for namespace, name in self._requested if namespace in namespaces}
        return {name for _, name in self._requested}

    async def _sweep(self, *, immediately: bool) -> bool:
        """Remove unused networks, and return whether Docker responded."""
        if self._may_have_networks and await self._engine.is_listening():
            with suppress(ExecutorError):
                self._may_have_networks = await self._networks.sweep(
                    (NODE, self._find_cluster_id()), () if immediately else self._list_needed(), immediately=immediately
                )
                return True
        return False


def _find_interface_index(name: str) -> int:
    """Return the index of a network interface, or 0 if the interface does not exist."""
    with suppress(OSError):
        return socket.if_nametoindex(name)
    return 0
