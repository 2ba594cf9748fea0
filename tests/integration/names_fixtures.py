"""The setup that `test_names` shares with other test modules."""

from __future__ import annotations

from contextlib import suppress

import dns.exception
import dns.message
import dns.nameserver
import dns.query
import dns.rcode
import dns.resolver

from cloudless.client.transport.rpc_catalog import LIST_ENDPOINTS
from cloudless.rpc.v1.names_pb2 import Endpoint, ListEndpointsRequest
from tests.integration.cluster import HOST, LocalCluster, stale

WEB = "web.default.svc.cluster.test."


def listed(cluster: LocalCluster, near: str = "", *via: str) -> list[Endpoint]:
    request = ListEndpointsRequest(workload="web", near_node_id=near, read=stale() if via else None)
    return list(cluster.call(LIST_ENDPOINTS, request, *via).endpoints)


def resolver(cluster: LocalCluster, *names: str) -> dns.resolver.Resolver:
    """Return dnspython's resolver, which asks the named coordinators in turn."""
    made = dns.resolver.Resolver(configure=False)
    ports = [cluster.processes[name].ports["dns"] for name in names]
    made.nameservers = [dns.nameserver.Do53Nameserver(HOST, port) for port in ports]
    made.timeout = 1.0
    made.lifetime = 8.0
    return made


def services(cluster: LocalCluster, *names: str) -> set[int]:
    """Return the ports from the SRV records, or an empty set if the query fails."""
    with suppress(dns.exception.DNSException):
        found = resolver(cluster, *names).resolve(f"_http._tcp.{WEB}", "SRV")
        return {record.port for record in found}
    return set()
