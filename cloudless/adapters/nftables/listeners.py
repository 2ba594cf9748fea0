"""Find the ports that programs of this host listen on."""

from __future__ import annotations

import re
import struct
from collections.abc import Iterator, Sequence
from contextlib import suppress
from ipaddress import IPv4Address, IPv6Address, ip_address
from pathlib import Path

from cloudless.core.network.kernel.host import HostPort

_WAITING = {"tcp": "0A", "udp": "07"}
"""The state of a socket that takes calls from anybody."""
_UNUSED = re.compile(r"^(TCP6?): inuse 0\b", re.MULTILINE)


def find_listeners(pid: int = 0) -> tuple[frozenset[HostPort], frozenset[HostPort]]:
    """Return the ports in use for other hosts, and those in use on the loopback: here, or in the network of `pid`."""
    tables = Path("/proc", str(pid or "thread-self"), "net")
    empty = _find_empty(tables)
    names = [(kind, name) for kind in _WAITING for name in (kind, f"{kind}6") if name not in empty]
    found = [one for kind, name in names for one in _read(kind, tables / name)]
    return (
        frozenset(port for port, address in found if not address.is_loopback),
        frozenset(port for port, address in found if address.is_loopback),
    )


def find_container_listeners(pid: int, addresses: Sequence[str]) -> frozenset[HostPort]:
    """Return the ports in use for other hosts in the container that has this process and these addresses.

    Raises OSError if the process is in another network: it has ended, or the agent has pids of its own.
    """
    if not addresses:
        raise OSError("Docker has not told its container's address")
    listening, _ = find_listeners(pid)
    routes = Path("/proc", str(pid), "net/fib_trie").read_text(encoding="ascii").split()
    if set(addresses).isdisjoint(routes):
        raise OSError("the agent does not see the processes of its host")
    return listening


def read_ephemeral_ports() -> range:
    """Return the ports that this host's clients call from."""
    lowest, highest = Path("/proc/sys/net/ipv4/ip_local_port_range").read_text(encoding="ascii").split()
    return range(int(lowest), int(highest) + 1)


def _find_empty(tables: Path) -> set[str]:
    """Return the TCP tables without a socket. To show even an empty one, the kernel searches for milliseconds."""
    empty: set[str] = set()
    for counts in ("sockstat", "sockstat6"):
        with suppress(FileNotFoundError):
            empty.update(name.lower() for name in _UNUSED.findall((tables / counts).read_text(encoding="ascii")))
    return empty


def _read(protocol: str, table: Path) -> Iterator[tuple[HostPort, IPv4Address | IPv6Address]]:
    with suppress(FileNotFoundError), table.open(encoding="ascii") as lines:
        next(lines)
        for _, local, _, state, *_ in map(str.split, lines):
            if state == _WAITING[protocol]:
                address, _, number = local.partition(":")
                yield HostPort(protocol, int(number, 16)), _read_address(address)
            elif protocol == "tcp":
                return  # listeners come first, and connections may be many


def _read_address(text: str) -> IPv4Address | IPv6Address:
    address = ip_address(b"".join(struct.pack("=I", int(text[at : at + 8], 16)) for at in range(0, len(text), 8)))
    return (address.ipv4_mapped or address) if isinstance(address, IPv6Address) else address
