"""What an admin may set of the network, and every fault of a wish at once."""

from __future__ import annotations

import re
from collections.abc import Iterator
from ipaddress import IPv4Network, ip_address, ip_network

from cloudless.core.manifest.names import LABEL_LENGTH_MAX, LABEL_WORDS, is_label_name
from cloudless.core.model import NetworkRecord
from cloudless.core.state.view import View
from cloudless.core.tasks.discovered_ports import has_ports
from cloudless.core.text.fields import quote
from cloudless.core.text.urls import split_url
from cloudless.errors import Problem

ITEMS_MAX = 64
ROOTS_LENGTH_MAX = 65_536
_PRIVATE = tuple(map(IPv4Network, ("10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "100.64.0.0/10", "198.18.0.0/15")))
_DOCKER = IPv4Network("172.17.0.0/16")
_EMAIL = re.compile(r"[A-Za-z0-9._+'=-]{1,64}@[A-Za-z0-9-]{1,63}(\.[A-Za-z0-9-]{1,63}){1,8}")


def check_network(view: View, held: NetworkRecord, wanted: NetworkRecord) -> list[Problem]:
    """Return every fault of the wanted settings, by field. A service range that stays is not judged again."""
    same_range = wanted.service_range == held.service_range
    faults = {
        "service_range": () if same_range else _check_service_range(view, wanted.service_range),
        "trusted_ranges": _check_trusted(wanted),
        "proxy_labels": _check_labels(wanted),
        "acme_directory": _check_directory(wanted.acme_directory),
        "acme_email": _check_email(wanted.acme_email),
        "acme_roots": _check_roots(wanted.acme_roots),
    }
    return [Problem(field, fault) for field, found in faults.items() for fault in found]


def count_services(view: View) -> int:
    """Return how many workloads need a service address."""
    return sum(has_ports(one.record.spec) and not one.record.deleted_at_ms for one in view.workloads.values())


def _check_service_range(view: View, written: str) -> Iterator[str]:
    try:
        network = IPv4Network(written, strict=False)
    except ValueError:
        yield f"must be an IPv4 range like 10.218.0.0/16, not {quote(written)}"
        return
    if not 12 <= network.prefixlen <= 24:
        yield f"must be /12 to /24, not /{network.prefixlen}"
    elif str(network) != written:
        yield f"must be written {network}"
    elif not any(map(network.subnet_of, _PRIVATE)):
        yield f"must be within {', '.join(map(str, _PRIVATE))}: others would hide hosts of the internet"
    elif network.overlaps(_DOCKER):
        yield f"overlaps {_DOCKER}, where Docker has its containers"
    elif network.num_addresses - 3 < count_services(view):
        yield f"is too small for the {count_services(view)} services that there are"
    elif inside := [name for name, address in _list_machines(view) if _is_within(address, network)]:
        yield f"has the address of {inside[0]} in it; choose a range that no network of yours uses"


def _list_machines(view: View) -> Iterator[tuple[str, str]]:
    yield from ((f"node {name}", node.info.address) for name, node in sorted(view.nodes.items()) if node.info)
    yield from ((f"coordinator {name}", one.api_address) for name, one in sorted(view.coordinators.items()))


def _is_within(address: str, network: IPv4Network) -> bool:
    try:
        return ip_address(address.partition(":")[0]) in network
    except ValueError:
        return False


def _check_trusted(wanted: NetworkRecord) -> Iterator[str]:
    if len(wanted.trusted_ranges) > ITEMS_MAX:
        yield f"must be at most {ITEMS_MAX}"
    for written in wanted.trusted_ranges[:ITEMS_MAX]:
        try:
            network = ip_network(written.partition("%")[0], strict=False)
        except ValueError:
            yield f"must be addresses or ranges like 192.168.1.0/24, not {quote(written)}"
            continue
        if written.lower() not in (str(network), str(network.network_address)):
            yield f"{quote(written)} must be written {network}"


def _check_labels(wanted: NetworkRecord) -> Iterator[str]:
    if len(wanted.proxy_labels) > ITEMS_MAX:
        yield f"must be at most {ITEMS_MAX}"
    for name, value in sorted(wanted.proxy_labels.items())[:ITEMS_MAX]:
        if not is_label_name(name):
            yield f"name {quote(name)} must be {LABEL_WORDS}"
        elif len(value) > LABEL_LENGTH_MAX or not value.isprintable():
            yield f"the value of {name} must be at most {LABEL_LENGTH_MAX} printable characters"


def _check_directory(written: str) -> Iterator[str]:
    try:
        is_valid = not written or split_url(written).scheme == "https"
    except ValueError:
        is_valid = False
    if not is_valid:
        yield f"must be the https URL of an ACME directory, not {quote(written)}"


def _check_email(written: str) -> Iterator[str]:
    if written and not _EMAIL.fullmatch(written):
        yield f"must be one address like admin@example.com, not {quote(written)}"


def _check_roots(written: str) -> Iterator[str]:
    if len(written) > ROOTS_LENGTH_MAX:
        yield f"must be at most {ROOTS_LENGTH_MAX} characters long; the system's roots are trusted anyway"
    elif "PRIVATE KEY" in written:
        yield "has a private key in it, which every viewer could read; give only certificates"
