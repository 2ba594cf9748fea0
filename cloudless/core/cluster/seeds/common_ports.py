"""Map the common ports on which coordinators listen by default to the uncommon ports that replace them.

Many applications publish 8080, 3000, 8081 or 9090, so an admin can move the coordinators off these ports. The mapping
is fixed. A client or agent that knows only an old address can therefore derive the new address.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

COMMON_API_PORT, UNCOMMON_API_PORT = 8080, 7380
COMMON_PEER_PORT, UNCOMMON_PEER_PORT = 3000, 7383
UNCOMMON_PORTS = {COMMON_API_PORT: UNCOMMON_API_PORT, 8081: 7381, 9090: 7382, COMMON_PEER_PORT: UNCOMMON_PEER_PORT}
"""The replacement for each common port. The new ports are below the ranges of private and ephemeral ports."""
FREE_PORTS_COMMAND = "cloudless cluster free-ports"

ADDRESS_GROUPS = (
    ("bind_address", "advertise_address"),
    ("raft_bind_address", "raft_address"),
    ("http_address",),
    ("metrics_address",),
)
"""The settings of each listener of a coordinator: its listen address, and its advertised address if it has one."""
_LOCAL_HOSTS = ("127.0.0.1", "localhost")


def port_of(address: str) -> int:
    """Return the port of an address or URL, or 0 if it has none."""
    port = address.rpartition(":")[2]
    return int(port) if port.isascii() and port.isdecimal() else 0


def has_common_port(address: str) -> bool:
    return port_of(address) in UNCOMMON_PORTS


def is_local(address: str) -> bool:
    """Return whether `address` is on this machine, as for a development cluster or a tunnel."""
    return address.rpartition(":")[0] in _LOCAL_HOSTS


def move_address(address: str) -> str:
    """Replace a common port in an address or URL. Any other address is returned unchanged."""
    return f"{address.rpartition(':')[0]}:{UNCOMMON_PORTS[port_of(address)]}" if has_common_port(address) else address


def is_moved_address(old: str, new: str) -> bool:
    return old != new and move_address(old) == new


def move_listeners(addresses: Mapping[str, str]) -> dict[str, str]:
    """Return the new value of each address setting that changes when a coordinator frees the common ports.

    A listener that advertises a different port than it listens on is behind port forwarding, and does not move.
    """
    moved: dict[str, str] = {}
    for group in ADDRESS_GROUPS:
        values = {name: addresses[name] for name in group if addresses.get(name)}
        if len({port_of(address) for address in values.values()}) == 1:
            moved |= {name: move_address(address) for name, address in values.items() if has_common_port(address)}
    return moved


def list_fallback_addresses(api_addresses: Iterable[str]) -> tuple[str, ...]:
    """Return the additional API addresses to try in case the coordinators have freed the common ports."""
    addresses = tuple(api_addresses)
    moved = (move_address(address) for address in addresses if port_of(address) == COMMON_API_PORT)
    return tuple(address for address in dict.fromkeys(moved) if address not in addresses)


def is_obsolete(seed: str, current_addresses: Iterable[str]) -> bool:
    """Return whether a configured API address has the common port although all coordinators have left that port."""
    current_ports = {port_of(address) for address in current_addresses}
    return port_of(seed) == COMMON_API_PORT and current_ports == {UNCOMMON_API_PORT}
