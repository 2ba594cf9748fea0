"""The engine's networks on which containers find each other: made when one is needed, removed when unused.

Several agents may share an engine and its networks, without a lock. Of those that make the same network at once the
engine refuses all but one, and it removes none that a running container is on. A start whose network has just been
removed is tried again.
"""

from __future__ import annotations

import asyncio
import functools
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from ipaddress import IPv4Network
from typing import Any

from cloudless.adapters.docker.engine import Engine
from cloudless.adapters.docker.faults import Refused
from cloudless.adapters.host.routes import read_routes
from cloudless.core.network.names.bridges import bridge_name, choose_subnet

LABEL_OWNER = "cloudless.network_of"
PAUSES_S = (0.1, 0.2, 0.5, 1.0, 2.0)
"""Between tries to make a network: another agent's has its subnet before it is listed."""
ROUTE_BITS_MIN = 8
"""A wider route is a way out, as those of a VPN are, and no network."""
_BRIDGE_NAME = "com.docker.network.bridge.name"
_INHERITED = ("com.docker.network.driver.mtu", "com.docker.network.bridge.host_binding_ipv4")
"""What the engine's own settings say only of its default network."""

Row = Mapping[str, Any]


class Networks:
    """Subnets are cut from `within`, and left to the engine when none is free there. All raise ExecutorError."""

    def __init__(self, engine: Engine, within: str) -> None:
        self._engine = engine
        self._within = within
        self._turn = asyncio.Lock()
        self._unused: set[str] = set()

    async def ensure(self, name: str, owner: str, avoided: Collection[IPv4Network], bridge: str = "") -> str:
        """Return the id of a network, which is made if need be. `bridge` names its interface ("": any name)."""
        async with self._turn:
            for pause_s in PAUSES_S:
                with suppress(Refused):
                    return await self._ensure(name, owner, avoided, bridge)
                await asyncio.sleep(pause_s)
            return await self._ensure(name, owner, avoided, bridge)

    async def sweep(self, owners: Collection[str], *, at_once: bool = False) -> bool:
        """Remove the networks that were unused at the last sweep too, or `at_once`; return whether any is left."""
        async with self._turn:
            ours = {row["Id"] for row in await self._list() if (row.get("Labels") or {}).get(LABEL_OWNER) in owners}
            running = await self._engine.call(lambda client: client.containers()) if ours else ()
            unused = ours - {network for row in running for network in _networks_of(row)}
            for network in sorted(unused if at_once else unused & self._unused):
                with suppress(Refused):  # used again, or removed by another agent
                    await self._engine.call(functools.partial(_remove, network))
                    ours.remove(network)
            self._unused = unused
            return bool(ours)

    async def _ensure(self, name: str, owner: str, avoided: Collection[IPv4Network], bridge: str) -> str:
        rows = await self._list()
        if not any(row["Name"] == name for row in rows):
            # An engine gives a bridge's name only once. Two engines of a host differ in their built-in networks.
            bridge = bridge or bridge_name(name + "".join(row["Id"] for row in rows if row["Name"] == "none"))
            subnet = choose_subnet(name, self._within, [*avoided, *_list_taken(rows, bridge)])
            default = next((row.get("Options") or {} for row in rows if row["Name"] == "bridge"), {})
            options = {key: default[key] for key in _INHERITED if default.get(key, "0.0.0.0") != "0.0.0.0"}
            options[_BRIDGE_NAME] = bridge
            await self._engine.call(functools.partial(_create, name, owner, subnet, options))
            rows = await self._list()
        network = next((row["Id"] for row in rows if row["Name"] == name), "")
        if not network:
            raise Refused(404, f"the network {name} was removed as soon as it was made")
        self._unused.discard(network)
        return network

    async def _list(self) -> Sequence[Row]:
        return await self._engine.call(lambda client: client.networks())


def join_networks(container: str, networks: Mapping[str, Sequence[str]], client: Any) -> None:
    """Put a created container on all its networks but the first, which is all that older engines create it with."""
    for network, aliases in list(networks.items())[1:]:
        client.connect_container_to_network(container, network, aliases=list(aliases))


def _list_taken(rows: Sequence[Row], bridge: str) -> Iterator[IPv4Network]:
    """Give the subnets in use, except by the `bridge` itself, which another agent may be making."""
    for row in rows:
        subnets = (pool.get("Subnet", "") for pool in (row.get("IPAM") or {}).get("Config") or ())
        yield from (IPv4Network(subnet, strict=False) for subnet in subnets if subnet and ":" not in subnet)
    for interface, network, mask in read_routes():
        if interface != bridge and mask.bit_count() >= ROUTE_BITS_MIN:
            yield IPv4Network((network, mask.bit_count()))


def _networks_of(container: Row) -> list[str]:
    return [
        one.get("NetworkID", "") for one in ((container.get("NetworkSettings") or {}).get("Networks") or {}).values()
    ]


def _create(name: str, owner: str, subnet: str, options: Mapping[str, str], client: Any) -> None:
    ipam = {"Driver": "default", "Config": [{"Subnet": subnet}]} if subnet else None
    client.create_network(name, "bridge", options, ipam, check_duplicate=True, labels={LABEL_OWNER: owner})


def _remove(network: str, client: Any) -> None:
    client.remove_network(network)
