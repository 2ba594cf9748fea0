"""Find the TCP and UDP ports on which this host's processes are listening.

To list the TCP table in /proc, the kernel walks the connections of the whole host, which takes milliseconds even for an
idle container. sock_diag(7) returns only the listening sockets, and is therefore preferred.
"""

from __future__ import annotations

import re
import socket
import struct
from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import partial
from ipaddress import IPv4Address, IPv6Address, ip_address
from pathlib import Path

from cloudless.adapters.host.network_namespace import call_in_network_of
from cloudless.adapters.nftables import netlink
from cloudless.core.network.kernel.host_network import HostPort

_LISTEN_STATES = {"tcp": "0A", "udp": "07"}
"""The state of a listening socket in the /proc/net tables, by protocol."""
_IN_USE = re.compile(r"^(TCP6?|UDP6?): inuse (\d+)", re.MULTILINE)
_SOCK_DIAG_BY_FAMILY = 20
_TCP_LISTEN = 10
_DIAG_REQUEST = struct.Struct("=BBxxI48x")
"""The family, protocol and states of `inet_diag_req_v2`."""
_DIAG_RESPONSE = struct.Struct("!4xH2x16s")
"""The local port and address of `inet_diag_msg`."""
_TCP_FAMILIES = {"tcp": socket.AF_INET, "tcp6": socket.AF_INET6}

_Listener = tuple[HostPort, IPv4Address | IPv6Address]


def find_listeners(pid: int = 0) -> tuple[frozenset[HostPort], frozenset[HostPort]]:
    """Return the ports on which this host's processes listen. The first set contains the ports on non-loopback
    addresses, and the second set contains the ports on loopback addresses.

    If `pid` is given, that process's network namespace is inspected instead of the caller's.
    """
    tables = _get_tables(pid)
    # The kernel walks all its hash buckets even for an empty table.
    empty = {name for name, count in count_sockets(pid).items() if not count}
    sockets = _read_tables("udp", tables, empty)
    try:
        sockets += _query_tcp(pid, empty)
    except OSError:  # The agent may not enter the namespace, or the kernel lacks the module tcp_diag.
        sockets += _read_tables("tcp", tables, empty)
    return (
        frozenset(port for port, address in sockets if not address.is_loopback),
        frozenset(port for port, address in sockets if address.is_loopback),
    )


def find_container_listeners(pid: int, addresses: Sequence[str]) -> frozenset[HostPort]:
    """Return the ports on which a container listens, excluding ports that are bound only to loopback. The container is
    identified by its PID and addresses.

    Raises OSError if the process is in a different network namespace. This happens if the container has exited or if
    the agent runs in its own PID namespace.
    """
    if not addresses:
        raise OSError("Docker has not reported the container's address")
    listening, _ = find_listeners(pid)
    routes = Path("/proc", str(pid), "net/fib_trie").read_text(encoding="ascii").split()
    if set(addresses).isdisjoint(routes):
        raise OSError(
            "cannot inspect the container's ports because the agent has no access to the host's PID namespace"
        )
    return listening


def count_sockets(pid: int) -> dict[str, int]:
    """Return the number of sockets in each table of a process's network namespace, or {} if that is unknown.

    This reads only counters, so it is much faster than `find_listeners`.
    """
    counts: dict[str, int] = {}
    for file in ("sockstat", "sockstat6"):
        with suppress(OSError):
            text = (_get_tables(pid) / file).read_text(encoding="ascii")
            counts |= {name.lower(): int(count) for name, count in _IN_USE.findall(text)}
    return counts


def count_accepted_connections(pid: int) -> int:
    """Return how many incoming TCP connections a process's network namespace has had, or 0 if that is unknown."""
    with suppress(OSError, ValueError):
        lines = (_get_tables(pid) / "snmp").read_text(encoding="ascii").splitlines()
        names, values = (line.split() for line in lines if line.startswith("Tcp:"))
        return int(values[names.index("PassiveOpens")])
    return 0


def read_ephemeral_ports() -> range:
    """Return the host's ephemeral port range for outgoing connections."""
    lowest, highest = Path("/proc/sys/net/ipv4/ip_local_port_range").read_text(encoding="ascii").split()
    return range(int(lowest), int(highest) + 1)


def _get_tables(pid: int) -> Path:
    return Path("/proc", str(pid or "thread-self"), "net")


def _query_tcp(pid: int, empty: set[str]) -> list[_Listener]:
    families = [family for name, family in _TCP_FAMILIES.items() if name not in empty]
    connect = partial(netlink.connect, netlink.SOCK_DIAG)
    with call_in_network_of(pid, connect) if pid else connect() as sock:
        return [listener for family in families for listener in _query_family(sock, family)]


def _query_family(sock: socket.socket, family: socket.AddressFamily) -> Iterator[_Listener]:
    request = _DIAG_REQUEST.pack(family, socket.IPPROTO_TCP, 1 << _TCP_LISTEN)
    for response in netlink.exchange(sock, _SOCK_DIAG_BY_FAMILY, request, dump=True):
        number, address = _DIAG_RESPONSE.unpack_from(response)
        yield HostPort("tcp", number), _unpack_address(address[:4] if family is socket.AF_INET else address)


def _read_tables(protocol: str, tables: Path, empty: set[str]) -> list[_Listener]:
    names = [name for name in (protocol, f"{protocol}6") if name not in empty]
    return [listener for name in names for listener in _read(protocol, tables / name)]


def _read(protocol: str, table: Path) -> Iterator[_Listener]:
    with suppress(FileNotFoundError), table.open(encoding="ascii") as lines:
        next(lines)
        for _, local, _, state, *_ in map(str.split, lines):
            if state == _LISTEN_STATES[protocol]:
                address, _, number = local.partition(":")
                yield HostPort(protocol, int(number, 16)), _read_address(address)
            elif protocol == "tcp":
                return  # listening sockets come first, so skip the potentially long list of connections


def _read_address(text: str) -> IPv4Address | IPv6Address:
    words = (int(text[offset : offset + 8], 16) for offset in range(0, len(text), 8))
    return _unpack_address(b"".join(struct.pack("=I", word) for word in words))


def _unpack_address(packed: bytes) -> IPv4Address | IPv6Address:
    address = ip_address(packed)
    return (address.ipv4_mapped or address) if isinstance(address, IPv6Address) else address
