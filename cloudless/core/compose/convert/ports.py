"""Which ports of a service are declared, and where they are published."""

from __future__ import annotations

from typing import Any

from cloudless.core.compose.convert.amounts import is_number
from cloudless.core.compose.convert.draft import Draft
from cloudless.core.compose.convert.ledger import Line
from cloudless.core.compose.convert.values import Facts
from cloudless.core.manifest.ports import PORTS_MAX

EVERYWHERE = (None, "", "0.0.0.0", "::")
_WOULD_BE_OPEN = (
    "cannot be kept to: no node has rules in the kernel, as on a dev cluster; "
    "`--ignore host_ip` opens the port at all addresses of its node"
)


def convert_ports(draft: Draft, facts: Facts) -> None:
    ports = draft["ports"]
    if len(ports.value or ()) > PORTS_MAX:
        ports.refuse(f"has more than {PORTS_MAX}: publish a shorter range, or use `network_mode: host`")
        return
    # What is for everybody comes first, and IPv4 before its twin of IPv6.
    for port in sorted(ports, key=lambda one: (one["host_ip"].value not in EVERYWHERE, one["host_ip"].value == "::")):
        convert_port(draft, port, facts)
    for exposed in draft["expose"]:
        number, _, protocol = str(exposed.value).partition("/")
        # A node without rules closes no declared port, and its containers reach each other's anyway.
        if is_number(number) and facts.publishes:
            declare_port(draft, int(number), protocol or "tcp", exposed)
        else:
            exposed.honour("every port that it listens on is reached")


def list_tcp_ports(draft: Draft) -> list[int]:
    """Return the container's TCP ports that the file names."""
    exposed = (str(one.value).removesuffix("/tcp") for one in draft["expose"])
    declared = (one.get("containerPort") for one in draft.spec.get("ports", ()) if "protocol" not in one)
    return [*map(int, filter(is_number, exposed)), *filter(None, declared)]


def declare_port(draft: Draft, number: int, protocol: str, *lines: Line) -> dict[str, Any]:
    """Return the manifest's entry for a port of the container, which is added if it is not there."""
    name = f"{protocol}-{number}"
    where = "hostPort" if draft.spec.get("hostNetwork") else "containerPort"
    new = {"name": name, where: number} | ({} if protocol == "tcp" else {"protocol": protocol})
    entry: dict[str, Any] = next((one for one in draft.spec.get("ports", ()) if one["name"] == name), new)
    draft.add("ports", entry, *lines)
    return entry


def convert_port(draft: Draft, port: Line, facts: Facts) -> None:
    entry = declare_port(draft, port.value["target"], port.value.get("protocol", "tcp"))
    field = draft.add("ports", entry)
    written = str(port.value.get("published") or "0").partition("-")[0]  # of a range the first will do
    if not is_number(written):
        return port.refuse(f"must publish a number, not {written}")
    number, host_ip = facts.moved_ports.get(int(written), int(written)), port["host_ip"]
    address = "" if host_ip.value in EVERYWHERE else host_ip.value
    on_its_node = not facts.publishes or (port.value.get("mode") == "host" and not address)
    if not number:
        return port.differ("is reached only within the cluster: to publish it, give it a number, as in 8000:80", field)
    if ":" in address:
        return port.differ("is not published: published ports are IPv4", field)
    if entry.get("publish") or entry.get("hostPort"):
        return _publish_again(entry, port, number, address, field)
    if on_its_node and address:
        host_ip.refuse(_WOULD_BE_OPEN)
    elif on_its_node:
        entry["hostPort"] = number
    else:
        entry |= {"publish": number} | ({"publishAddress": address} if address else {})
    if host_ip.value == "::":
        port.differ("is published at all addresses of IPv4 instead", field)
    port.honour(f"becomes spec.{field}", field)


def _publish_again(entry: dict[str, Any], port: Line, number: int, address: str, field: str) -> None:
    """A port has one published number, and one of its task's node."""
    first = entry.get("publish") or entry["hostPort"]
    if number in (first, entry.get("hostPort")) and entry.get("publishAddress", address) == address:
        port.honour(f"is part of spec.{field}", field)
    elif address or entry.get("hostPort"):
        cure = "keep one, or for all addresses two" if "publish" in entry else "keep one"
        port.refuse(f"publishes a port once more, which has {first} already: {cure}")
    else:
        entry["hostPort"] = number
        port.differ(f"is open only on nodes with a task, one each: the port is published as {first} already", field)
