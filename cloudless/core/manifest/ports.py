"""Read and write `ports`: what a task listens on, which is part of its template, and the numbers of its service."""

from __future__ import annotations

import re
from ipaddress import IPv4Address
from typing import Any

from cloudless.core.manifest.names import read_part_name
from cloudless.core.model import Port, PortProtocol, ServicePort, WorkloadSpec
from cloudless.core.text.fields import Fields, describe, quote

PORTS_MAX = 64
_FOREIGN_FIELDS = {
    "host_ip": "publishAddress",
    "node_port": "publish",
    "published": "publish",
    "static": "hostPort",
    "target": "containerPort",
    "target_port": "containerPort",
    "to": "containerPort",
}
_SHORT_FORM = re.compile(
    r"(?:(?P<address>[\d.]{7,15}):)?(?:(?P<outer>\d{1,5}):)?(?P<inner>\d{1,5})(?P<kind>/tcp|/udp)?"
)


def read_ports(fields: Fields) -> tuple[tuple[Port, ...], tuple[ServicePort, ...]]:
    """Return the ports, and the service's numbers where there are any. Names, and numbers of one protocol, differ."""
    found: list[tuple[Port, ServicePort]] = []
    names: set[str] = set()
    for path, written in fields.items("ports", count_max=PORTS_MAX):
        if not isinstance(written, dict):
            wanted = f"must be a mapping with name and hostPort, not {describe(written)}"
            fields.problems.add(path, wanted + _suggest_long_form(written))
            continue
        item = Fields(written, path, fields.problems)
        port, served = _read_port(item, names)
        _check_numbers(item, port, served, [other for other in found if other[0].protocol is port.protocol])
        found.append((port, served))
    return tuple(port for port, _ in found), tuple(one for _, one in found if one.port or one.published)


def write_ports(spec: WorkloadSpec) -> list[dict[str, Any]]:
    """Return the ports as a manifest has them."""
    served = {
        one.name: {"port": one.port, "publish": one.published, "publishAddress": one.published_address}
        for one in spec.service.ports
    }
    return [
        write_task_port(port) | {name: value for name, value in served.get(port.name, {}).items() if value}
        for port in spec.ports
    ]


def write_task_port(port: Port) -> dict[str, Any]:
    """Return those fields of a port that are part of the template."""
    written: dict[str, Any] = {"name": port.name, "hostPort": port.host_port}
    if port.container_port:
        written["containerPort"] = port.container_port
    if port.protocol is not PortProtocol.TCP:
        written["protocol"] = port.protocol.value
    return written


def _read_port(item: Fields, names: set[str]) -> tuple[Port, ServicePort]:
    port = Port(
        name=read_part_name(item, names, "port"),
        host_port=item.whole("hostPort", 0, least=0, most=65_535),
        container_port=item.whole("containerPort", 0, least=0, most=65_535),
        protocol=item.choice("protocol", PortProtocol.TCP),
    )
    served = ServicePort(
        name=port.name,
        port=item.whole("port", 0, least=0, most=65_535),
        published=item.whole("publish", 0, least=0, most=65_535),
        published_address=_read_address(item),
    )
    item.finish(_FOREIGN_FIELDS)
    if served.published_address and not served.published and not item.problems.has(item.at("publish")):
        item.problems.add(item.at("publishAddress"), "requires publish: a hostPort is open at all addresses")
    return port, served


def _read_address(item: Fields) -> str:
    """Return the only address at which the port is published, "" for all."""
    text = item.text("publishAddress", length_max=64)
    try:
        address = IPv4Address(text or "0.0.0.0")
    except ValueError:
        address = None
    if address is None or address.is_multicast or address.is_reserved:
        item.problems.add(
            item.at("publishAddress"), f"must be an IPv4 address of a node, like 127.0.0.1, not {quote(text)}"
        )
        return ""
    if address.is_loopback and text != "127.0.0.1":
        item.problems.add(item.at("publishAddress"), f"must be 127.0.0.1 to publish at the loopback, not {text}")
    return "" if address.is_unspecified else str(address)


def _check_numbers(item: Fields, port: Port, served: ServicePort, others: list[tuple[Port, ServicePort]]) -> None:
    """Refuse a number that would lead to two ports: on the node, in the container, or at the service's address."""
    on_node = [other.host_port for other, _ in others]
    inside = [other.container_port for other, _ in others]
    at_service = [other.port for _, other in others]
    published = [other.published for _, other in others]
    for name, number, taken in (
        ("hostPort", port.host_port, on_node + published + at_service),
        ("containerPort", port.container_port, inside + at_service),
        ("port", served.port, at_service + inside + on_node),
        ("publish", served.published, published + on_node),
    ):
        if number and number in taken:
            item.problems.add(item.at(name), f"{number} is already used by another port")
    if served.published and served.published == port.host_port:
        item.problems.add(item.at("publish"), "must differ from hostPort; a published port needs no hostPort")


def _suggest_long_form(written: object) -> str:
    """Return what Compose's "8080:80" is here. What it binds to one address was not meant for everybody."""
    found = _SHORT_FORM.fullmatch(describe(written).strip('"'))
    if found is None:
        return ""
    publish = f", publish: {found['outer']}" if found["outer"] and found["address"] in (None, "0.0.0.0") else ""
    protocol = ", protocol: udp" if found["kind"] == "/udp" else ""
    return f"; write {{name: main, containerPort: {found['inner']}{publish}{protocol}}}"
