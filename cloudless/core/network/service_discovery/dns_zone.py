"""Answer DNS queries for the cluster's domain.

::

    <workload>.<namespace>.svc.<domain>                  A, AAAA   the endpoint addresses, nearest first
    _<port>._<tcp|udp>.<workload>.<namespace>.svc.…      SRV       each endpoint's port and name, ranked by distance
    <task>.<workload>.<namespace>.svc.…                  A, AAAA   the address of one task (the SRV target)
    <domain>                                             SOA, NS   the records that resolvers expect of a zone
    dns.<domain>                                         A, AAAA   the coordinators

If a name exists but has no record of the requested type, the response is empty and includes the SOA (NODATA). An
unknown name returns NXDOMAIN, and a name outside the domain is refused. A workload's name exists for as long as its
record exists, even without endpoints. If an endpoint's host is a name instead of an IP address, that name is used as
the SRV target. A and AAAA queries return it as a CNAME if no endpoint of the workload has an IP address.

Namespace and workload names may contain dots, so a DNS name can be ambiguous. The interpretation with the shortest
namespace that matches a workload is used. Names are lowercase and have no trailing dot.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from enum import Enum
from typing import TYPE_CHECKING

from cloudless.core.cluster.seeds.addresses import split_address
from cloudless.core.network.service_discovery.endpoints import (
    Distance,
    Endpoint,
    Requester,
    find_endpoints,
    usable_endpoints,
)

if TYPE_CHECKING:
    from cloudless.core.state.cluster_view import View

ADDRESSES_MAX, SERVICES_MAX = 16, 64
"""Maximum numbers of address and SRV records in a response. The best endpoints are kept.

This many addresses fit in the smallest datagram. Long SRV responses need TCP.
"""
LABEL_BYTES_MAX = 63
LABELS_MAX = 40
"""Longer names are treated as nonexistent, which limits the number of interpretations to try."""
SERVICES, SERVERS = "svc", "dns"
_PROTOCOLS = ("_tcp", "_udp")
PRIORITY_STEP = 10


class RecordType(Enum):
    A = "A"
    AAAA = "AAAA"
    SRV = "SRV"
    CNAME = "CNAME"
    NS = "NS"
    SOA = "SOA"
    ANY = "ANY"
    OTHER = "OTHER"


class DnsOutcome(Enum):
    OK = "OK"
    NO_SUCH_NAME = "NO_SUCH_NAME"
    REFUSED = "REFUSED"


@dataclass(frozen=True, slots=True)
class Question:
    name: str
    type: RecordType


@dataclass(frozen=True, slots=True)
class ServiceAddress:
    """The data of an SRV record."""

    priority: int
    weight: int
    port: int
    target: str


@dataclass(frozen=True, slots=True)
class DnsRecord:
    """A DNS record.

    `value` is an address, a name or a `ServiceAddress`. For an SOA record, it is only the serial number as a string.
    """

    name: str
    type: RecordType
    value: str | ServiceAddress


@dataclass(frozen=True, slots=True)
class Reply:
    """A DNS response. `authority` holds the SOA record that accompanies an empty response."""

    outcome: DnsOutcome
    answers: tuple[DnsRecord, ...] = ()
    additional: tuple[DnsRecord, ...] = ()
    authority: tuple[DnsRecord, ...] = ()


@dataclass(frozen=True, slots=True)
class Zone:
    """The DNS zone for which the cluster is authoritative."""

    domain: str

    def under(self, *labels: str) -> str:
        return ".".join((*labels, self.domain))


def answer(view: View, zone: Zone, question: Question, requester: Requester) -> Reply:
    """Return the response to a DNS query."""
    if question.name != zone.domain and not question.name.endswith(f".{zone.domain}"):
        return Reply(DnsOutcome.REFUSED)
    records = _find_records(view, zone, question.name.removesuffix(zone.domain).rstrip("."), requester)
    soa = DnsRecord(zone.domain, RecordType.SOA, str(view.revision % 2**32))
    if records is None:
        return Reply(DnsOutcome.NO_SUCH_NAME, authority=(soa,))
    matching = tuple(
        DnsRecord(question.name, record.type, record.value)
        for record in records
        if question.type in (record.type, RecordType.ANY)
        or (record.type is RecordType.CNAME and question.type in (RecordType.A, RecordType.AAAA))
    )
    if not matching:
        return Reply(DnsOutcome.OK, authority=(soa,))
    return Reply(DnsOutcome.OK, matching, tuple(_additional(view, zone, matching, requester)))


def _find_records(view: View, zone: Zone, relative: str, requester: Requester) -> list[DnsRecord] | None:
    """Return all records for a name within the cluster's domain, or None if the name does not exist."""
    labels = tuple(relative.split(".")) if relative else ()
    if not labels:
        return [
            DnsRecord(zone.domain, RecordType.SOA, str(view.revision % 2**32)),
            DnsRecord(zone.domain, RecordType.NS, zone.under(SERVERS)),
        ]
    if labels == (SERVERS,):
        hosts = sorted(
            {
                split_address(coordinator.api_address)[0]
                for coordinator in view.coordinators.values()
                if coordinator.api_address
            }
        )
        return list(_addresses(hosts))
    if labels[-1] != SERVICES or len(labels) > LABELS_MAX:
        return None
    return _find_service(view, zone, labels[:-1], requester)


def _find_service(view: View, zone: Zone, labels: tuple[str, ...], requester: Requester) -> list[DnsRecord] | None:
    if len(labels) > 1 and labels[0].startswith("_") and labels[1] in _PROTOCOLS:
        return _find_port(view, zone, labels, requester)
    if (ref := _find_workload(view, labels)) is not None:
        endpoints = usable_endpoints(find_endpoints(view, *ref, requester))
        return list(_addresses(dict.fromkeys(endpoint.host for endpoint in endpoints)))[:ADDRESSES_MAX]
    for size in range(1, len(labels) - 1):
        if (ref := _find_workload(view, labels[size:])) is not None:
            task_id = _full_task_id(ref[1], ".".join(labels[:size]))
            hosts = dict.fromkeys(candidate.host for candidate in find_endpoints(view, *ref, requester, task_id))
            if hosts:
                return list(_addresses(hosts))
    return [] if _has_descendants(view, labels) else None


def _has_descendants(view: View, labels: tuple[str, ...]) -> bool:
    """Return whether a DNS name has any subdomains.

    Such a name must not return NXDOMAIN, because a resolver would then stop querying the names below it.
    """
    if labels and labels[0] in _PROTOCOLS:
        ref = _find_workload(view, labels[1:])
        protocols = [f"_{port.protocol.value}" for port in view.workloads[ref].record.spec.ports] if ref else []
        return labels[0] in protocols
    name = "." + ".".join(labels)
    return not labels or any(f".{workload}.{namespace}".endswith(name) for namespace, workload in view.workloads)


def _find_port(view: View, zone: Zone, labels: tuple[str, ...], requester: Requester) -> list[DnsRecord] | None:
    ref = _find_workload(view, labels[2:])
    if ref is None:
        return None
    name, protocol = labels[0][1:], labels[1][1:]
    endpoints = [
        endpoint
        for endpoint in usable_endpoints(find_endpoints(view, *ref, requester))
        if endpoint.port_name == name and endpoint.protocol.value == protocol
    ]
    declared = any(
        port.name == name and port.protocol.value == protocol for port in view.workloads[ref].record.spec.ports
    )
    if not endpoints and not declared:
        return None
    return [_service(zone, endpoint) for endpoint in endpoints[:SERVICES_MAX]]


def _find_workload(view: View, labels: tuple[str, ...]) -> tuple[str, str] | None:
    """Return the namespace and name of the workload that matches the DNS labels, or None."""
    for size in range(len(labels) - 1, 0, -1):
        ref = ".".join(labels[size:]), ".".join(labels[:size])
        if ref in view.workloads:
            return ref
    return None


def _service(zone: Zone, endpoint: Endpoint) -> DnsRecord:
    target = endpoint.host if not _is_address(endpoint.host) else _task_name(zone, endpoint)
    priority = PRIORITY_STEP * (int(endpoint.distance) + (endpoint.doubtful * len(Distance)))
    return DnsRecord("", RecordType.SRV, ServiceAddress(priority, 1, endpoint.port, target))


def _task_name(zone: Zone, endpoint: Endpoint) -> str:
    return zone.under(task_label(endpoint.workload, endpoint.task_id), endpoint.workload, endpoint.namespace, SERVICES)


def task_label(workload: str, task_id: str) -> str:
    """Return a task's DNS label, which is its ID.

    If the ID is too long for DNS, the workload name prefix is removed.
    """
    return task_id.removeprefix(f"{workload}-") if _is_too_long(task_id) else task_id


def _full_task_id(workload: str, label: str) -> str:
    """Expand a task's DNS label to the full task ID.

    This restores the prefix that `task_label` removes from long IDs.
    """
    full_id = f"{workload}-{label}"
    return full_id if _is_too_long(full_id) else label


def _is_too_long(task_id: str) -> bool:
    return any(len(label) > LABEL_BYTES_MAX for label in task_id.split("."))


def _additional(view: View, zone: Zone, answers: tuple[DnsRecord, ...], requester: Requester) -> Iterator[DnsRecord]:
    """Yield the address records for the additional section of a DNS response. They cover the SRV and NS targets within
    the cluster's domain.
    """
    targets = [record.value.target for record in answers if isinstance(record.value, ServiceAddress)]
    targets += [str(record.value) for record in answers if record.type is RecordType.NS]
    for name in dict.fromkeys(targets):
        if name.endswith(f".{zone.domain}"):
            for record in _find_records(view, zone, name.removesuffix(f".{zone.domain}"), requester) or ():
                if record.type in (RecordType.A, RecordType.AAAA):
                    yield DnsRecord(name, record.type, record.value)


def _addresses(hosts: Iterable[str]) -> Iterator[DnsRecord]:
    """Yield an A or AAAA record for each host that is an IP address. If no host is an IP address, yield a CNAME record
    for the first host.
    """
    all_hosts = list(hosts)
    ip_hosts = [host for host in all_hosts if _is_address(host)]
    for host in ip_hosts:
        address = ipaddress.ip_address(host.strip("[]"))
        yield DnsRecord("", RecordType.A if address.version == 4 else RecordType.AAAA, str(address))
    if all_hosts and not ip_hosts:
        yield DnsRecord("", RecordType.CNAME, all_hosts[0].lower().rstrip("."))


def _is_address(host: str) -> bool:
    try:
        ipaddress.ip_address(host.strip("[]"))
    except ValueError:
        return False
    return True
