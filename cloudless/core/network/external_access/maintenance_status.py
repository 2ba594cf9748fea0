"""Find where a maintenance switch is in effect, and the proxies and ports at which it is not."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from cloudless.core.model import WorkloadRecord
from cloudless.core.network.external_access.node_network_status import NetworkNode
from cloudless.core.network.external_access.routes import build_url, routes_of
from cloudless.core.network.kernel.host_network import LOCALHOST
from cloudless.core.network.maintenance.digest import digest_pages
from cloudless.core.network.maintenance.lookup import map_maintenance
from cloudless.core.state.cluster_view import View


def list_pending_proxies(view: View, nodes: Sequence[NetworkNode]) -> list[NetworkNode]:
    """Return the reachable proxies that have not applied the stored switches of all namespaces.

    A proxy that is starting counts too, because it may still serve the configuration of the previous agent.
    """
    records = (workload.record for workload in view.workloads.values())
    routed = [record for record in records if record.spec.service.routes and not record.deleted_at_ms]
    if not routed:
        return []
    pages = {(record.namespace, record.name): page for record in routed if (page := map_maintenance(view, record))}
    digest = digest_pages(pages)
    return [node for node in nodes if node.starts_proxy or (node.listens and node.network.maintenance_digest != digest)]


def list_unavailable_proxies(nodes: Sequence[NetworkNode]) -> list[NetworkNode]:
    """Return the proxy nodes that are offline or cannot run their proxy."""
    return [node for node in nodes if node.proxy and not node.listens and not node.starts_proxy]


def list_page_urls(records: Sequence[WorkloadRecord], nodes: Sequence[NetworkNode]) -> list[str]:
    routes = (entry for record in records for entry in routes_of(record) if not entry.route.redirect)
    return list(dict.fromkeys(build_url(entry, nodes) for entry in routes))


def list_direct_ports(record: WorkloadRecord) -> Iterator[str]:
    """Yield the ports at which other machines reach a workload without the proxy, such as "8080/tcp"."""
    public = {port.name: port.published for port in record.spec.service.ports if port.published_address != LOCALHOST}
    for port in record.spec.ports:
        for number in dict.fromkeys(filter(None, (public.get(port.name), port.host_port))):
            yield f"{number}/{port.protocol.value}"
