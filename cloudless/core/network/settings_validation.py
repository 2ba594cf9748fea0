"""Validate changes to the cluster's network settings and report all problems together."""

from __future__ import annotations

import re
from collections.abc import Iterator
from ipaddress import IPv4Network, ip_address, ip_network

from cloudless.core.manifest.names import LABEL_DESCRIPTION, LABEL_LENGTH_MAX, is_label_name
from cloudless.core.model import NetworkRecord
from cloudless.core.state.cluster_view import View
from cloudless.core.tasks.discovered_ports import has_ports
from cloudless.core.text.field_reader import quote
from cloudless.core.text.urls import split_url
from cloudless.errors import FieldViolation

ITEMS_MAX = 64
LOAD_BALANCER_RANGES_MAX = 512
"""Some CDNs publish hundreds of address ranges."""
ROOTS_LENGTH_MAX = 65_536
_PRIVATE = tuple(map(IPv4Network, ("10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "100.64.0.0/10", "198.18.0.0/15")))
_DOCKER = IPv4Network("172.17.0.0/16")
_EMAIL = re.compile(r"[A-Za-z0-9._+'=-]{1,64}@[A-Za-z0-9-]{1,63}(\.[A-Za-z0-9-]{1,63}){1,8}")


def check_network(view: View, current: NetworkRecord, requested: NetworkRecord) -> list[FieldViolation]:
    """Validate the requested network settings and return the validation errors for each field.

    An unchanged service range is not validated again.
    """
    same_range = requested.service_range == current.service_range
    errors = {
        "service_range": () if same_range else _check_service_range(view, requested.service_range),
        "trusted_ranges": _check_ranges(requested.trusted_ranges, ITEMS_MAX),
        "trusted_proxies": _check_ranges(requested.trusted_proxies, LOAD_BALANCER_RANGES_MAX),
        "proxy_protocol_from": _check_ranges(requested.proxy_protocol_from, LOAD_BALANCER_RANGES_MAX),
        "proxy_labels": _check_labels(requested),
        "acme_directory": _check_directory(requested.acme_directory),
        "acme_email": _check_email(requested.acme_email),
        "acme_roots": _check_roots(requested.acme_roots),
    }
    return [FieldViolation(field, message) for field, messages in errors.items() for message in messages]


def count_services(view: View) -> int:
    """Return how many workloads need a service address."""
    return sum(
        has_ports(workload.record.spec) and not workload.record.deleted_at_ms for workload in view.workloads.values()
    )


def _check_service_range(view: View, text: str) -> Iterator[str]:
    try:
        network = IPv4Network(text, strict=False)
    except ValueError:
        yield f"must be an IPv4 range such as 10.218.0.0/16, not {quote(text)}"
        return
    if not 12 <= network.prefixlen <= 24:
        yield f"must have a prefix length between /12 and /24, not /{network.prefixlen}"
    elif str(network) != text:
        yield f"must be written as {network}"
    elif not any(map(network.subnet_of, _PRIVATE)):
        yield (
            f"must be within a private IP range ({', '.join(map(str, _PRIVATE))}); a public range would block access "
            "to internet hosts with the same addresses"
        )
    elif network.overlaps(_DOCKER):
        yield f"the service range overlaps the network {_DOCKER}, which Docker uses for its containers"
    elif network.num_addresses - 3 < count_services(view):
        yield f"the service IP range has too few addresses for the {count_services(view)} existing services"
    elif inside := [name for name, address in _list_machines(view) if _is_within(address, network)]:
        yield (
            f"the service IP range conflicts with the IP address of {inside[0]}; choose a range that does not "
            "overlap your networks"
        )


def _list_machines(view: View) -> Iterator[tuple[str, str]]:
    yield from ((f"node {name}", node.info.address) for name, node in sorted(view.nodes.items()) if node.info)
    yield from (
        (f"coordinator {name}", coordinator.api_address) for name, coordinator in sorted(view.coordinators.items())
    )


def _is_within(address: str, network: IPv4Network) -> bool:
    try:
        return ip_address(address.partition(":")[0]) in network
    except ValueError:
        return False


def _check_ranges(ranges: tuple[str, ...], count_max: int) -> Iterator[str]:
    if len(ranges) > count_max:
        yield f"must have at most {count_max} entries"
    for text in ranges[:count_max]:
        try:
            network = ip_network(text.partition("%")[0], strict=False)
        except ValueError:
            yield f"must be addresses or ranges like 192.168.1.0/24, not {quote(text)}"
            continue
        if text.lower() not in (str(network), str(network.network_address)):
            yield f"address range {quote(text)} is not in canonical form; use {network}"


def _check_labels(requested: NetworkRecord) -> Iterator[str]:
    if len(requested.proxy_labels) > ITEMS_MAX:
        yield f"must have at most {ITEMS_MAX} entries"
    for name, value in sorted(requested.proxy_labels.items())[:ITEMS_MAX]:
        if not is_label_name(name):
            yield f"name {quote(name)} must be {LABEL_DESCRIPTION}"
        elif len(value) > LABEL_LENGTH_MAX or not value.isprintable():
            yield f"the value of {name} must be at most {LABEL_LENGTH_MAX} printable characters"


def _check_directory(text: str) -> Iterator[str]:
    try:
        is_valid = not text or split_url(text).scheme == "https"
    except ValueError:
        is_valid = False
    if not is_valid:
        yield f"must be the https URL of an ACME directory, not {quote(text)}"


def _check_email(text: str) -> Iterator[str]:
    if text and not _EMAIL.fullmatch(text):
        yield f"must be a single email address such as admin@example.com, not {quote(text)}"


def _check_roots(text: str) -> Iterator[str]:
    if len(text) > ROOTS_LENGTH_MAX:
        yield (
            f"must be at most {ROOTS_LENGTH_MAX} characters long; omit the system root certificates, which are "
            "always trusted"
        )
    elif "PRIVATE KEY" in text:
        yield (
            "the value must contain only certificates; remove the private key, because every user with the "
            "viewer role can read this setting"
        )
