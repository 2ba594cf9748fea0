"""Service discovery: derive the ready endpoints of workloads and their DNS names from the cluster state."""

from cloudless.core.network.service_discovery.dns_zone import (
    DnsOutcome,
    DnsRecord,
    Question,
    RecordType,
    Reply,
    ServiceAddress,
    Zone,
    answer,
)
from cloudless.core.network.service_discovery.endpoint_changes import EndpointChanges, compare_endpoints
from cloudless.core.network.service_discovery.endpoints import (
    Distance,
    Endpoint,
    Requester,
    find_endpoints,
    usable_endpoints,
)

__all__ = [
    "Distance",
    "DnsOutcome",
    "DnsRecord",
    "Endpoint",
    "EndpointChanges",
    "Question",
    "RecordType",
    "Reply",
    "Requester",
    "ServiceAddress",
    "Zone",
    "answer",
    "compare_endpoints",
    "find_endpoints",
    "usable_endpoints",
]
