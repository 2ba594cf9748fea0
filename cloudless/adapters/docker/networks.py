"""Create Docker networks for containers on demand, and remove them when they are unused.

Several agents may share an engine and its networks without a lock. If several agents create the same network
concurrently, the engine rejects all requests but one. The engine never removes a network that has a running container.
A container start is retried if its network has just been removed.
"""

from __future__ import annotations

import asyncio
import functools
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from ipaddress import IPv4Network
from typing import Any

from cloudless.adapters.docker.container_config import LABEL_SETTINGS
from cloudless.adapters.docker.engine import Engine
from cloudless.adapters.docker.engine_errors import EngineApiError
from cloudless.adapters.host.routing_table import read_routes
from cloudless.core.network.internal_dns.docker_networks import bridge_name, choose_subnet

LABEL_OWNER = "cloudless.network_of"
RETRY_DELAYS_S = (0.1, 0.2, 0.5, 1.0, 2.0)
"""The delays between attempts to create a network. Another agent's network reserves its subnet before it is listed."""
ROUTE_BITS_MIN = 8
"""A route with a shorter prefix acts as a default route, for example of a VPN, and does not count as a used subnet."""
_BRIDGE_NAME = "com.docker.network.bridge.name"
_MTU, _DEFAULT_MTU = "com.docker.network.driver.mtu", 1500
_BINDING_ADDRESS = "com.docker.network.bridge.host_binding_ipv4"
_INHERITED_OPTIONS = (_MTU, _BINDING_ADDRESS)
"""Options that are copied from the default network, because Docker's daemon settings apply only to that network."""

Row = Mapping[str, Any]


class Networks:
    """Create and remove Docker bridge networks.

    Subnets are allocated from the address range `within`. If that range is full, the engine chooses the subnet. All
    methods raise ExecutorError.
    """

    def __init__(self, engine: Engine, within: str) -> None:
        self._engine = engine
        self._within = within
        self._lock = asyncio.Lock()
        self._unused: set[str] = set()
        self._binding_addresses: dict[str, str] = {}

    async def ensure(
        self, name: str, owner: str, avoided: Collection[IPv4Network], bridge: str = "", mtu_max: int = 0
    ) -> str:
        """Return the ID of a network, creating the network if necessary.

        `bridge` is the name of its interface. If `bridge` is empty, a name is generated. `mtu_max` limits the MTU
        of a new network, unless it is 0.
        """
        async with self._lock:
            for delay_s in RETRY_DELAYS_S:
                with suppress(EngineApiError):
                    return await self._ensure(name, owner, avoided, bridge, mtu_max)
                await asyncio.sleep(delay_s)
            return await self._ensure(name, owner, avoided, bridge, mtu_max)

    def has_unused(self) -> bool:
        """Return whether the last sweep found a network that the next sweep may remove."""
        return bool(self._unused)

    def find_binding_address(self, network: str) -> str:
        """Return the address to which Docker binds the host ports of a network's containers by default, or "" if the
        network does not restrict the address. `network` is an ID that `ensure` has returned.
        """
        return self._binding_addresses.get(network, "")

    async def sweep(
        self, owners: Collection[str], needed_names: Collection[str] = (), *, immediately: bool = False
    ) -> bool:
        """Remove the unused Docker networks that are labeled as belonging to one of the given owners. Return whether
        any of their networks remain.

        A network is removed only if it was also unused during the previous sweep, unless `immediately` is set.
        """
        async with self._lock:
            networks = await self._list()
            owned = {row["Id"] for row in networks if (row.get("Labels") or {}).get(LABEL_OWNER) in owners}
            rows = await self._engine.call(lambda client: client.containers(all=not immediately)) if owned else ()
            unused = owned - {network for row in filter(_needs_networks, rows) for network in _networks_of(row)}
            unused -= {row["Id"] for row in networks if row.get("Name") in needed_names}
            for network in sorted(unused if immediately else unused & self._unused):
                with suppress(EngineApiError):  # the network is in use again, or another agent removed it
                    await self._engine.call(functools.partial(_remove, network))
                    owned.remove(network)
            self._unused = unused
            return bool(owned)

    async def _ensure(self, name: str, owner: str, avoided: Collection[IPv4Network], bridge: str, mtu_max: int) -> str:
        rows = await self._list()
        if not any(row["Name"] == name for row in rows):
            # Bridge names must be unique. The IDs of the built-in networks distinguish two engines on the same host.
            bridge = bridge or bridge_name(name + "".join(row["Id"] for row in rows if row["Name"] == "none"))
            subnet = choose_subnet(name, self._within, [*avoided, *_list_used_subnets(rows, bridge)])
            default = next((row.get("Options") or {} for row in rows if row["Name"] == "bridge"), {})
            options = {key: default[key] for key in _INHERITED_OPTIONS if default.get(key, "0.0.0.0") != "0.0.0.0"}
            options[_BRIDGE_NAME] = bridge
            if 0 < mtu_max < (int(options.get(_MTU, 0)) or _DEFAULT_MTU):
                options[_MTU] = str(mtu_max)
            await self._engine.call(functools.partial(_create, name, owner, subnet, options))
            rows = await self._list()
        network = next((row["Id"] for row in rows if row["Name"] == name), "")
        if not network:
            raise EngineApiError(404, f"network {name} was removed immediately after it was created")
        self._unused.discard(network)
        self._binding_addresses = {row["Id"]: (row.get("Options") or {}).get(_BINDING_ADDRESS, "") for row in rows}
        return network

    async def _list(self) -> Sequence[Row]:
        return await self._engine.call(lambda client: client.networks())


def join_networks(container: str, networks: Mapping[str, Sequence[str]], client: Any) -> None:
    """Connect a new container to the Docker networks that it needs in addition to its primary network.

    The container is created with its first network only, because older engines accept only one network at creation.
    """
    for network, aliases in list(networks.items())[1:]:
        client.connect_container_to_network(container, network, aliases=list(aliases))


def _list_used_subnets(rows: Sequence[Row], bridge: str) -> Iterator[IPv4Network]:
    """Yield the IP subnets that are already in use and cannot be assigned to a new Docker network. Routes of `bridge`
    are skipped, because another agent may be creating it.
    """
    for row in rows:
        subnets = (pool.get("Subnet", "") for pool in (row.get("IPAM") or {}).get("Config") or ())
        yield from (IPv4Network(subnet, strict=False) for subnet in subnets if subnet and ":" not in subnet)
    for interface, network, mask in read_routes():
        if interface != bridge and mask.bit_count() >= ROUTE_BITS_MIN:
            yield IPv4Network((network, mask.bit_count()))


def _needs_networks(container: Row) -> bool:
    """A stopped container can be started again only while its networks exist."""
    return container.get("State") not in ("exited", "dead") or LABEL_SETTINGS in (container.get("Labels") or {})


def _networks_of(container: Row) -> list[str]:
    """Until a container has started, only its network mode has the ID of its network."""
    networks = (container.get("NetworkSettings") or {}).get("Networks") or {}
    mode = (container.get("HostConfig") or {}).get("NetworkMode", "")
    return [mode, *(network.get("NetworkID", "") for network in networks.values())]


def _create(name: str, owner: str, subnet: str, options: Mapping[str, str], client: Any) -> None:
    ipam = {"Driver": "default", "Config": [{"Subnet": subnet}]} if subnet else None
    client.create_network(name, "bridge", options, ipam, check_duplicate=True, labels={LABEL_OWNER: owner})


def _remove(network: str, client: Any) -> None:
    client.remove_network(network)
