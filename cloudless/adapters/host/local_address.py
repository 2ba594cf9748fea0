"""Detect the IP address at which other hosts can reach this host. This is the source address of the route to those
hosts.

The host name is often not usable, because other hosts cannot resolve it or because the local hosts file maps it to
127.0.1.1. The CLI also uses this module, so only the functions for servers import asyncio and loguru.
"""

from __future__ import annotations

import errno
import fcntl
import ipaddress
import re
import socket
import struct
import time
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from cloudless.core.cluster.seeds.addresses import is_ip, join_address, split_address
from cloudless.core.cluster.seeds.seeds import SeedKind, parse_seed

DETECTION_TIMEOUT_S = 5.0
"""The timeout for address detection, which may involve DNS lookups."""
NETWORK_WAIT_S = 15.0
RETRY_DELAY_S = 0.5
_VIRTUAL_INTERFACES = re.compile(r"lo$|docker|br-|veth|virbr|cni|flannel|cali|podman|lxc|tun|tap|wg|tailscale")
_SIOCGIFADDR = 0x8915
_TEMPORARY = 0x01
_NO_ROUTE_METRIC = 1 << 32


async def replace_host_name(advertised: str, seeds: Iterable[str]) -> str:
    """Replace the host name in an advertised address with this host's IP address.

    `seeds` are the addresses of the other hosts. The address is returned unchanged if detection fails or if it is one
    of the seeds. A host that has just booted may not have an IP address yet. The function waits for an address in that
    case, because it is called only once.
    """
    import asyncio

    from loguru import logger

    seed_list = tuple(seeds)
    if advertised in seed_list:
        return advertised
    deadline_s = time.monotonic() + NETWORK_WAIT_S
    while not (local_address := await _detect_with_timeout(seed_list)):
        if find_default_address() or not any(map(_is_remote, seed_list)) or time.monotonic() > deadline_s:
            break
        await asyncio.sleep(RETRY_DELAY_S)
    if not local_address:
        logger.info(
            "advertising the address {} to the cluster; if other hosts cannot resolve its host name, set "
            "CLOUDLESS_ADVERTISE_ADDR",
            advertised,
        )
        return advertised
    return join_address(local_address, split_address(advertised)[1])


async def _detect_with_timeout(seeds: Iterable[str]) -> str:
    import asyncio

    try:
        async with asyncio.timeout(DETECTION_TIMEOUT_S):
            return await asyncio.to_thread(find_local_address, seeds)
    except TimeoutError:
        return ""


def _is_remote(seed: str) -> bool:
    """Return whether a coordinator's seed address refers to another host. No DNS lookup is performed."""
    host = parse_seed(seed).host
    return not ipaddress.ip_address(host).is_loopback if is_ip(host) else host != "localhost"


def find_local_address(seeds: Iterable[str]) -> str:
    """Return the local IP address that this host uses to connect to a remote coordinator. The first remote seed address
    is used as the destination. Return "" if there is no route.
    """
    for seed in map(parse_seed, seeds):
        if seed.kind is SeedKind.SRV:
            continue
        with suppress(OSError):
            for family, kind, _, _, address in socket.getaddrinfo(seed.host, seed.port, type=socket.SOCK_DGRAM):
                if source_address := _get_source_address(family, kind, address):
                    return source_address
    return ""


def is_own_address(address: str) -> bool:
    """Return whether the host of a `host:port` address is a loopback address or an IP address of this host."""
    with suppress(OSError, ValueError):
        for family, kind, _, _, target in socket.getaddrinfo(*split_address(address), type=socket.SOCK_DGRAM):
            if ipaddress.ip_address(target[0]).is_loopback or _get_source_address(family, kind, target) == target[0]:
                return True
    return False


def is_assigned(ip: str) -> bool:
    """Return whether an interface of this host has the IP address. Raises OSError if that cannot be determined."""
    with socket.socket(socket.AF_INET6 if ":" in ip else socket.AF_INET, socket.SOCK_DGRAM) as probe:
        try:
            probe.bind((ip, 0))
        except OSError as error:
            if error.errno != errno.EADDRNOTAVAIL:
                raise
            return False
    return True


def _get_source_address(family: int, kind: int, address: tuple[object, ...]) -> str:
    """Return the source address that the kernel selects for a destination. Connecting a UDP socket sends no packets."""
    with socket.socket(family, kind) as probe, suppress(OSError):
        probe.connect(address)
        source_address = str(probe.getsockname()[0]).partition("%")[0]
        parsed = ipaddress.ip_address(source_address)
        return "" if parsed.is_loopback or parsed.is_unspecified or parsed.is_link_local else source_address
    return ""


def find_default_address() -> str:
    """Return the IP address of the network interface that has the default route. Return "" if the host has only
    loopback addresses.

    Without a default route, the first interface is used. Interfaces for containers and virtual machines are ignored.
    """
    names = [name for _, name in socket.if_nameindex() if not _VIRTUAL_INTERFACES.match(name)]
    metrics = _read_default_routes()
    for name in sorted(names, key=lambda name: metrics.get(name, _NO_ROUTE_METRIC)):
        if address := _ipv4_of(name) or _find_ipv6_address(name):
            return address
    return ""


def _read_default_routes() -> dict[str, int]:
    """Return the metric of the default route for each network interface."""
    metrics: dict[str, int] = {}
    with suppress(OSError, ValueError, IndexError):
        for line in Path("/proc/net/route").read_text(encoding="ascii").splitlines()[1:]:
            name, destination, _, _, _, _, metric, mask = line.split()[:8]
            if destination == mask == "00000000":
                metrics[name] = min(int(metric), metrics.get(name, _NO_ROUTE_METRIC))
        for line in Path("/proc/net/ipv6_route").read_text(encoding="ascii").splitlines():
            fields = line.split()
            if set(fields[0]) == {"0"} and fields[1] == "00" and fields[9] not in metrics:
                metrics[fields[9]] = int(fields[5], 16)
    return metrics


def _ipv4_of(name: str) -> str:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe, suppress(OSError):
        response = fcntl.ioctl(probe, _SIOCGIFADDR, struct.pack("256s", name.encode()[:15]))
        return "" if response[20] == 127 else socket.inet_ntoa(response[20:24])
    return ""


def _find_ipv6_address(name: str) -> str:
    """Return a global IPv6 address of a network interface. Stable addresses are preferred over temporary addresses."""
    candidates = []
    with suppress(OSError):
        for line in Path("/proc/net/if_inet6").read_text(encoding="ascii").splitlines():
            address, _, _, scope, flags, owner = line.split()
            if owner == name and scope == "00":
                candidates.append((int(flags, 16) & _TEMPORARY, str(ipaddress.IPv6Address(bytes.fromhex(address)))))
    return min(candidates)[1] if candidates else ""
