"""Report the faults that keep visitors from reaching a proxy.

Coordinators find them with probes and share them in heartbeats. A shared report names no routes, because the visible
routes depend on the caller.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace

from cloudless.core.model import RouteTls
from cloudless.core.model.node_condition import PROXY_DOWN, SHUTTING_DOWN
from cloudless.core.monitoring.cluster_problem import CRITICAL, ERROR, WARNING, ClusterProblem
from cloudless.core.monitoring.problems.catalog import OBJECTS_MAX, build_problem, join_names
from cloudless.core.monitoring.problems.routes.route_facts import RouteFacts, name_of
from cloudless.core.network.external_access.routes import HostPath
from cloudless.core.state.cluster_view import Node

PORT_BLOCKED = "proxy-port-blocked"
DNS_MISSING = "route-dns-missing"
DNS_MOVED = "route-dns-moved"
DNS_OFFLINE = "route-dns-offline"
ACCESS_KINDS = (PORT_BLOCKED, DNS_MISSING, DNS_MOVED, DNS_OFFLINE)
_BOTH_PORTS = "http-and-https"


def map_open_ports(node: Node) -> dict[str, int]:
    """Return the ports on which the node's proxy should now accept connections, by URL scheme."""
    info = node.info
    if not (info and info.network and node.reachable) or info.restarting or info.stale or node.spec.draining:
        return {}
    if any(condition.kind in (PROXY_DOWN, SHUTTING_DOWN) for condition in info.conditions):
        return {}
    ports = {"http": info.network.http_port, "https": info.network.https_port}
    return {scheme: port for scheme, port in ports.items() if port}


def report_blocked_ports(node_id: str, ports: Mapping[str, int], observer_id: str) -> ClusterProblem:
    named = f"port{'s' * (len(ports) > 1)} {join_names([str(port) for port in ports.values()])}"
    return build_problem(
        PORT_BLOCKED,
        node_id,
        f"a firewall probably blocks {named} of {node_id} for its visitors: its proxy is running, but coordinator "
        f"{observer_id} can no longer connect to it",
        f"Allow TCP {named} in the firewall of {node_id} (see `nft list ruleset` or `iptables -S`) and in your "
        "provider's firewall. If you restrict access deliberately, allow the coordinators too.",
        reason=_BOTH_PORTS if len(ports) > 1 else next(iter(ports)),
        nodes=[node_id],
    )


def report_missing_name(host: str) -> ClusterProblem:
    return build_problem(
        DNS_MISSING,
        host,
        f"the DNS name {host} no longer resolves to an address",
        "Restore its A, AAAA or CNAME record, and check that the domain has not expired. If you no longer use the "
        "name, remove it from its routes.",
    )


def report_moved_name(host: str, addresses: Sequence[str]) -> ClusterProblem:
    return build_problem(
        DNS_MOVED,
        host,
        f"the DNS name {host} now points to {join_names(addresses)} instead of a proxy node",
        "Restore its DNS records, unless you have added a CDN or a load balancer. This warning ends after an hour.",
    )


def report_offline_targets(host: str, node_ids: Sequence[str], *, is_total: bool) -> ClusterProblem:
    return build_problem(
        DNS_OFFLINE,
        host,
        f"DNS sends {'all' if is_total else 'some'} visitors of {host} to an offline node: {join_names(node_ids)}",
        "Point its DNS records to other nodes. To automate that, see `cloudless dns --help`.",
        severity=CRITICAL if is_total else WARNING,
        causes=[f"node-offline/{node_id}" for node_id in node_ids],
        nodes=node_ids,
    )


def find_access_problems(
    facts: RouteFacts, routes: Sequence[HostPath], reports: Iterable[ClusterProblem]
) -> Iterator[ClusterProblem]:
    for report in reports:
        if report.kind == PORT_BLOCKED:
            yield from _assess_blocked_ports(facts, routes, report)
        elif report.kind in ACCESS_KINDS:
            affected = [entry for entry in routes if entry.host == report.subject]
            for namespace in sorted({entry.workload.namespace for entry in affected}):
                own = [entry for entry in affected if entry.workload.namespace == namespace]
                yield _add_routes(facts, own, replace(report, id=f"{report.kind}/{namespace}/{report.subject}"))


def _assess_blocked_ports(
    facts: RouteFacts, routes: Sequence[HostPath], report: ClusterProblem
) -> Iterator[ClusterProblem]:
    """An HTTPS route needs the HTTP port only for redirects and certificates."""
    node = next((node for node in facts.proxy_nodes if node.id == report.subject), None)
    schemes = ("http", "https") if report.reason == _BOTH_PORTS else (report.reason,)
    down = [entry for entry in routes if ("http" if entry.route.tls is RouteTls.NONE else "https") in schemes]
    affected = down or (routes if "http" in schemes else ())
    if node and affected and map_open_ports(facts.view.nodes[node.id]):
        # Behind a load balancer, it is common to admit only the load balancer.
        severity = WARNING if node.has_load_balancers else CRITICAL if down else ERROR
        causes = tuple(other.id for other in facts.list_problems([node.id]) if other.kind == "firewall-blocks")
        yield _add_routes(facts, affected, replace(report, severity=severity, causes=causes))


def _add_routes(facts: RouteFacts, routes: Sequence[HostPath], report: ClusterProblem) -> ClusterProblem:
    workloads = tuple(sorted({name_of(entry.workload) for entry in routes}))
    return replace(report, workloads=workloads, routes=tuple(sorted(facts.list_urls(routes[:OBJECTS_MAX]))))
