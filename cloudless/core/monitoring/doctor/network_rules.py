"""Diagnostic rules for publicly accessible ports, unencrypted task traffic and nodes in plain mode."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from ipaddress import ip_address

from cloudless.core.cluster.seeds.addresses import is_ip
from cloudless.core.model.network.encryption import ENFORCING, NodeTunnel
from cloudless.core.monitoring.doctor.facts import ClusterFacts, WorkloadPortFacts
from cloudless.core.monitoring.doctor.finding import Finding
from cloudless.core.monitoring.doctor.finding_catalog import create_finding

EVIDENCE_MAX = 50


def check_open_ports(cluster: ClusterFacts) -> Iterator[Finding]:
    """Report the workload ports that are reachable from outside the cluster."""
    ports_by_code: defaultdict[str, list[str]] = defaultdict(list)
    for port in cluster.workload_ports:
        for code, description in _list_port_exposures(port):
            ports_by_code[code].append(f"{port.workload}: {description}")
    for code, ports in ports_by_code.items():
        yield create_finding(code, "", *ports[:EVIDENCE_MAX], count=len(ports))


def check_port_conflicts(cluster: ClusterFacts) -> Iterator[Finding]:
    """Report tasks that use a host port that is reserved for cloudless. This includes tasks that are still waiting for
    the port.
    """
    for conflict in cluster.port_conflicts[:EVIDENCE_MAX]:
        names = {"task": conflict.task_id, "workload": conflict.workload, "purpose": conflict.purpose}
        yield create_finding("host-port-conflict", conflict.node_id, number=conflict.number, **names)


def check_plain_mode(cluster: ClusterFacts) -> Iterator[Finding]:
    """Report nodes that cannot make ports private. Nodes with the same reason are grouped into one finding."""
    nodes_by_reason: defaultdict[tuple[str, str], list[str]] = defaultdict(list)
    for node in cluster.networks if cluster.workload_ports else ():
        if node.network.plain and node.network.kernel_fault:
            code = "plain-mode-local" if node.on_loopback else "plain-mode"
            nodes_by_reason[code, node.network.kernel_fault].append(node.id)
    for (code, reason), nodes in nodes_by_reason.items():
        yield create_finding(code, ", ".join(nodes[:EVIDENCE_MAX]), reason=reason)


def check_public_addresses(cluster: ClusterFacts) -> Iterator[Finding]:
    """Report nodes whose tasks receive plain text from other nodes at a public address.

    The addresses of a VPN are not public. This includes Tailscale's range 100.64.0.0/10.
    """
    plain = (node for node in cluster.networks if (node.network.tunnel or NodeTunnel()).stage != ENFORCING)
    public = [node for node in plain if is_ip(node.host) and ip_address(node.host).is_global]
    if public and cluster.workload_ports and len({node.host for node in cluster.networks}) > 1:
        evidence = (f"{node.id}: {node.host}" for node in public[:EVIDENCE_MAX])
        yield create_finding("task-traffic-unencrypted", "", *evidence, count=len(public))


def check_firewall(host: str, commands: Sequence[str]) -> Iterator[Finding]:
    if commands:
        yield create_finding("firewall-blocks", host, commands=" && ".join(commands))


def _list_port_exposures(port: WorkloadPortFacts) -> Iterator[tuple[str, str]]:
    if port.published:
        yield "ports-published", f"{port.published}/{port.protocol}"
    if port.host_port:
        yield "ports-fixed", f"{port.host_port}/{port.protocol}"
    elif port.is_left_open:
        yield "ports-left-open", port.name
