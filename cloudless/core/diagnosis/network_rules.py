"""Rules about the service network: what stands open to anybody, and what does not work on a node."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence

from cloudless.core.diagnosis.facts import ClusterFacts, NodeNetworkFacts, WorkloadPortFacts
from cloudless.core.diagnosis.finding import Finding
from cloudless.core.diagnosis.kinds import find
from cloudless.core.versions import has_reached

CLOSED_FROM_LEVEL = "0.3"
EVIDENCE_MAX = 50


def judge_open_ports(cluster: ClusterFacts) -> Iterator[Finding]:
    """What hosts outside the cluster reach."""
    found: defaultdict[str, list[str]] = defaultdict(list)
    for port in cluster.workload_ports:
        for code, which in _list_open(port):
            found[code].append(f"{port.workload}: {which}")
    for code, ports in found.items():
        yield find(code, "", *ports[:EVIDENCE_MAX], count=len(ports))


def check_port_conflicts(cluster: ClusterFacts) -> Iterator[Finding]:
    """Report each task that has, or waits for, a port that cloudless needs."""
    for conflict in cluster.port_conflicts[:EVIDENCE_MAX]:
        names = {"task": conflict.task_id, "workload": conflict.workload, "purpose": conflict.purpose}
        yield find("host-port-conflict", conflict.node_id, number=conflict.number, **names)


def judge_node_networks(cluster: ClusterFacts) -> Iterator[Finding]:
    """What agents say of their rules, name servers, proxies and firewalls. Nodes that say the same are told once."""
    found: defaultdict[tuple[str, str], list[str]] = defaultdict(list)
    for node in cluster.networks:
        for code, reason in _list_faults(node, has_ports=bool(cluster.workload_ports)):
            if reason:
                found[code, reason].append(node.id)
        yield from judge_firewall(node.id, node.network.firewall_cures)
    for (code, reason), nodes in found.items():
        yield find(code, ", ".join(nodes[:EVIDENCE_MAX]), reason=reason)


def judge_firewall(host: str, cures: Sequence[str]) -> Iterator[Finding]:
    if cures:
        yield find("firewall-blocks", host, commands=" && ".join(cures))


def _list_open(port: WorkloadPortFacts) -> Iterator[tuple[str, str]]:
    if port.published:
        yield "ports-published", f"{port.published}/{port.protocol}"
    if port.host_port:
        yield "ports-fixed", f"{port.host_port}/{port.protocol}"
    elif not has_reached(port.defaults_level, CLOSED_FROM_LEVEL):
        yield "ports-left-open", port.name


def _list_faults(node: NodeNetworkFacts, *, has_ports: bool) -> Iterator[tuple[str, str]]:
    network = node.network
    if not network.plain:
        yield "kernel-rules", network.kernel_fault
        yield "name-server", network.names_fault
    elif has_ports:
        yield "plain-mode-local" if node.on_loopback else "plain-mode", network.kernel_fault
    yield "proxy-fails", network.proxy_fault
    yield from (("port-unpublished", f"{port}: {fault}") for port, fault in sorted(network.port_faults.items()))
