"""Parse seeds, which are the configured addresses used to make the first contact with a coordinator.

::

    syntax                              kind      resolves to
    ──────────────────────────────────  ────────  ───────────────────────────────────────────────────────────────
    10.0.0.5:8080, [fd00::5]:8080       ADDRESS   that address
    node-1:8080                         NAME      every address from the system resolver, including the hosts file
    dns+cloudless.example.org:8080      DNS       every A and AAAA record of the name
    srv+_cloudless._tcp.example.org     SRV       the targets and ports of the SRV records, by priority and weight

Coordinators, agents and the CLI accept the same syntax. The port is optional if there is a default. The error for an
invalid entry includes its position in the list, the problem and the expected format.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from enum import Enum

from cloudless.core.cluster.seeds.addresses import is_ip, join_address, parse_host, split_address

SEEDS_MAX = 32
_SERVICE_NAME = r"(?i)_[A-Za-z0-9](?:[A-Za-z0-9-]{0,61}[A-Za-z0-9])?\._(?:tcp|udp)\.(.+)\Z"  # compiled on first use
_SCHEME = re.compile(r"([A-Za-z][A-Za-z0-9]*)\+(.*)\Z")


class SeedKind(Enum):
    ADDRESS = "address"
    NAME = "name"
    DNS = "dns"
    SRV = "srv"


@dataclass(frozen=True, slots=True, order=True)
class Seed:
    """One parsed entry of a seed list.

    `host` has no brackets. `port` is 0 for SRV seeds, because SRV records contain the ports.
    """

    host: str
    port: int
    kind: SeedKind

    def __str__(self) -> str:
        match self.kind:
            case SeedKind.SRV:
                return f"srv+{self.host}"
            case SeedKind.DNS:
                return f"dns+{join_address(self.host, self.port)}"
            case _:
                return join_address(self.host, self.port)


class InvalidSeed(ValueError):
    """Raised for an invalid seed. The message identifies the entry and gives the expected format."""


def parse_seeds(text: str, default_port: int = 8080) -> tuple[Seed, ...]:
    """Parse a comma-separated list of seeds and remove duplicates. Raises InvalidSeed."""
    entries = [entry.strip() for entry in text.split(",") if entry.strip()]
    if len(entries) > SEEDS_MAX:
        raise InvalidSeed(
            f"must have at most {SEEDS_MAX} entries; for more addresses, use a DNS name that resolves to all of them "
            "(`dns+NAME:PORT`)"
        )
    seeds = []
    for number, entry in enumerate(entries, 1):
        try:
            seeds.append(parse_seed(entry, default_port))
        except ValueError as error:
            position = f"entry {number} ({entry}) " if len(entries) > 1 else ""
            raise InvalidSeed(f"{position}{error}") from error
    return tuple(dict.fromkeys(seeds))


def parse_seed(text: str, default_port: int = 8080) -> Seed:
    """Parse a single seed. Raises InvalidSeed."""
    scheme = _SCHEME.match(text)
    if scheme is None:
        host, port = _host_and_port(text, default_port)
        return Seed(host, port, SeedKind.ADDRESS if is_ip(host) else SeedKind.NAME)
    rest = scheme[2]
    match scheme[1].lower():
        case "dns":
            host, port = _host_and_port(rest, default_port)
            if is_ip(host):
                raise InvalidSeed(
                    "must have a host name after the `dns+` prefix; write an IP address without the prefix: "
                    f"{join_address(host, port)}"
                )
            return Seed(host.lower(), port, SeedKind.DNS)
        case "srv":
            return _parse_srv(rest)
        case other:
            raise InvalidSeed(
                f"must be host:port, dns+NAME:PORT or srv+_SERVICE._tcp.DOMAIN; the prefix {other}+ is not supported"
            )


def _parse_srv(name: str) -> Seed:
    match = re.match(_SERVICE_NAME, name)
    if match is None or is_ip(match[1]):
        raise InvalidSeed(
            "must have an SRV record name after the `srv+` prefix, such as `srv+_cloudless._tcp.example.org`"
        )
    if ":" in name:
        raise InvalidSeed("must not combine the `srv+` prefix with a port, because SRV records contain the ports")
    try:
        parse_host(match[1])
    except ValueError as error:
        raise InvalidSeed("must have a valid domain, such as example.org, after `srv+_SERVICE._tcp.`") from error
    return Seed(name.lower(), 0, SeedKind.SRV)


def _host_and_port(text: str, default_port: int) -> tuple[str, int]:
    try:
        host, port = split_address(text if re.search(r"(?:\A|[^:]):\d*\Z", text) else f"{text}:{default_port}")
    except ValueError as error:
        raise InvalidSeed(str(error)) from error
    if not host:
        raise InvalidSeed("must have a host before the port, such as 10.0.0.5:8080")
    if port == 0:
        raise InvalidSeed("must have a port from 1 to 65535")
    return host, port


def parse_dns_servers(text: str) -> tuple[tuple[str, int], ...]:
    """Parse a comma-separated list of DNS servers into (address, port) pairs.

    The default port is 53. Raises InvalidSeed for a host name, because resolving it would require a DNS server.
    """
    servers = []
    for entry in (part.strip() for part in text.split(",")):
        host, port = _host_and_port(entry, 53)
        if not is_ip(host):
            raise InvalidSeed("must be IP addresses of DNS servers, such as 10.0.0.2 or [fd00::2]:5353")
        servers.append((host, port))
    return tuple(dict.fromkeys(servers))
