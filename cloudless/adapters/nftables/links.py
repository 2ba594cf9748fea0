"""The host's links and routes, and the little that service addresses need changed of them."""

from __future__ import annotations

import json
import re
import socket
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import Any

from cloudless.adapters.nftables.programs import run_program
from cloudless.core.network.kernel.host import HostRoute, Link

_ROUTE_PROTOCOL = "218"
"""Tells our route from those of others."""
_ROUTE_METRIC = "218"
_PLAIN_NAME = re.compile(r"[\w.@+-]{1,15}", re.ASCII)
_SYSCTL = Path("/proc/sys/net")
_ANY_PORT = 9


def list_links() -> list[Link]:
    """Return the links, but for those whose name cannot stand in a rule."""
    rows = _ask_ip("-details", "address", "show")
    return [_read_link(row) for row in rows if _PLAIN_NAME.fullmatch(row.get("ifname", ""))]


def list_routes() -> tuple[tuple[HostRoute, ...], dict[str, str]]:
    """Return the routes of others, and ours: range → source address."""
    rows = [row for row in _ask_ip("-4", "route", "show", "table", "all") if row["dst"] != "default"]
    ours = [row for row in rows if row.get("protocol") == _ROUTE_PROTOCOL and row.get("dev") == "lo"]
    others = (row for row in rows if row not in ours and row.get("type", "unicast") == "unicast")
    routes = tuple(HostRoute(row["dst"], row.get("dev", ""), row.get("scope") == "link") for row in others)
    return routes, {row["dst"]: row.get("prefsrc", "") for row in ours}


def put_routes(held: dict[str, str], wanted: dict[str, str]) -> None:
    """Route ranges to the loopback: a connection needs a route before any rule sees it, and this one leaks nothing."""
    how = ("dev", "lo", "protocol", _ROUTE_PROTOCOL, "metric", _ROUTE_METRIC)
    for network in held.keys() - wanted.keys():
        run_program("ip", "route", "delete", network, *how)
    for network, source in wanted.items() - held.items():
        run_program("ip", "route", "replace", network, *how, "src", source)


def read_signature() -> tuple[bytes, bool]:
    """Return what is cheap to read, and changes when a network comes or goes."""
    return Path("/proc/thread-self/net/route").read_bytes(), is_forwarding("all")


def find_source(address: str) -> str:
    """Return this host's address on the way to another, "" if there is no way. Connecting UDP sends nothing."""
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    with suppress(OSError), socket.socket(family, socket.SOCK_DGRAM) as asking:
        asking.connect((address, _ANY_PORT))
        return str(asking.getsockname()[0]).partition("%")[0]
    return ""


def is_forwarding(link: str) -> bool:
    return _is_set(f"ipv4/conf/{link}/forwarding")


def set_forwarding(links: Iterable[str], *, on: bool) -> None:
    for link in links:
        if is_forwarding(link) != on:
            with suppress(FileNotFoundError):
                (_SYSCTL / f"ipv4/conf/{link}/forwarding").write_text(str(int(on)), encoding="ascii")


def filters_bridges() -> bool:
    return _is_set("bridge/bridge-nf-call-iptables")


def allow_hairpin(link: str) -> None:
    """Let a bridge send a frame back where it came from: a container may be the task that it calls."""
    with suppress(OSError):  # its container has ended meanwhile
        run_program("ip", "link", "set", "dev", link, "type", "bridge_slave", "hairpin", "on")


def _is_set(name: str) -> bool:
    with suppress(FileNotFoundError):
        return (_SYSCTL / name).read_bytes().strip() != b"0"
    return False


def _ask_ip(*arguments: str) -> list[dict[str, Any]]:
    try:
        return list(json.loads(run_program("ip", "-json", *arguments) or "[]"))
    except ValueError as error:
        raise OSError("ip does not answer in JSON; install iproute2") from error


def _read_link(row: dict[str, Any]) -> Link:
    details = row.get("linkinfo", {})
    addresses = (one for one in row.get("addr_info", ()) if one.get("family") == "inet")
    return Link(
        name=row["ifname"],
        kind=details.get("info_kind", ""),
        addresses=tuple(f"{one['local']}/{one['prefixlen']}" for one in addresses),
        bridge=row.get("master", ""),
        hairpin=bool(details.get("info_slave_data", {}).get("hairpin")),
    )
