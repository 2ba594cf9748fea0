"""Warn when a workload depends on a network feature that is not working.

Features that the manifest does not use are not reported.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

from cloudless.core.model import ExecutorKind, RouteTls, ServiceSpec, WorkloadRecord, WorkloadSpec
from cloudless.core.network.certificates.status import CertificateState, CertificateStatus
from cloudless.core.network.external_access.closed_ports import list_closed_gateway_ports, list_closed_published_ports
from cloudless.core.network.external_access.node_network_status import (
    NetworkNode,
    list_firewall_hints,
    summarize_faults,
)
from cloudless.core.network.external_access.route_bypasses import name_restriction
from cloudless.core.network.external_access.route_checks import (
    Verdict,
    check_firewalls,
    check_proxies,
)
from cloudless.core.network.external_access.workload_addresses import list_published, number_of
from cloudless.core.tasks.discovered_ports import discovers_ports


def list_faults(
    record: WorkloadRecord, nodes: Sequence[NetworkNode], certificates: Mapping[str, CertificateStatus]
) -> list[str]:
    """Return a message and a fix for each broken network feature that the workload depends on.

    `certificates` is keyed by host.
    """
    spec = record.spec
    problems = [*_list_dns_problems(spec, nodes), *_list_unnumbered_ports(spec), *_list_publish_problems(spec, nodes)]
    problems += (f"{port.describe()}. {port.describe_fix()}" for port in list_closed_published_ports(record, nodes))
    problems += (f"{port.describe()}. {port.describe_fix()}" for port in list_closed_gateway_ports(record, nodes))
    if spec.service.routes:
        problems += [
            *_list_proxy_problems(nodes),
            *_list_certificate_problems(spec, certificates),
            *_list_access_warnings(record),
        ]
    return list(dict.fromkeys(problems))


def _list_dns_problems(spec: WorkloadSpec, nodes: Sequence[NetworkNode]) -> Iterator[str]:
    service = spec.service
    if not service.aliases and not any(service_port.port for service_port in service.ports):
        return
    # Docker networks also resolve aliases, but they cannot map a service port to a different container port.
    if spec.executor is ExecutorKind.PROCESS or any(service_port.port for service_port in service.ports):
        yield from _list_kernel_problems("service addresses are unavailable", nodes)
    else:
        yield from _list_kernel_problems("DNS names resolve only between containers on the same machine", nodes)
    with_rules = [node for node in nodes if not node.network.plain]
    yield from summarize_faults("DNS names are not resolved", ((node, node.network.names_fault) for node in with_rules))


def _list_unnumbered_ports(spec: WorkloadSpec) -> Iterator[str]:
    """Yield a warning for each workload port that is unreachable because its `port` field is not set.

    The warnings apply only if the manifest has service settings.
    """
    service = spec.service
    used = {service_port.name for service_port in service.ports} | {route.port for route in service.routes}
    used |= {probe.port for probe in (spec.liveness_probe, spec.readiness_probe) if probe is not None}
    names = [port.name for port in spec.ports if not number_of(spec, port)]
    aliases_lead_nowhere = bool(service.aliases) and len(names) == len(spec.ports) and not discovers_ports(spec)
    unaddressed = ServiceSpec(
        drain_timeout_s=service.drain_timeout_s, traffic_before_ready=service.traffic_before_ready
    )
    numbered = tuple(service_port for service_port in service.ports if service_port.port or service_port.published)
    for name in names if replace(service, ports=numbered) != unaddressed else ():
        if aliases_lead_nowhere or name not in used:
            yield (
                f"spec.ports: port {name} has no port number, so clients cannot reach it through the workload's DNS "
                "name; set the `port` field"
            )


def _list_publish_problems(spec: WorkloadSpec, nodes: Sequence[NetworkNode]) -> Iterator[str]:
    for port, number in list_published(spec):
        key = f"{number}/{port.protocol.value}"
        yield from _list_kernel_problems("no port is published", nodes)
        faults = ((node, node.network.port_faults.get(key, "")) for node in nodes)
        yield from summarize_faults(f"{key} is not published", faults)
        yield from list_firewall_hints(nodes)


def _list_kernel_problems(without_rules: str, nodes: Sequence[NetworkNode]) -> Iterator[str]:
    for summary, plain in ((without_rules, True), ("the nftables rules are not working correctly", False)):
        yield from summarize_faults(
            summary, ((node, node.network.kernel_fault) for node in nodes if node.network.plain is plain)
        )


def _list_proxy_problems(nodes: Sequence[NetworkNode]) -> Iterator[str]:
    for check in (*check_proxies(nodes), *check_firewalls(nodes, frozenset())):
        if check.verdict is not Verdict.OK and check.subject != "start":
            yield _with_hint(check.text, check.hint)
    if not any(node.listens for node in nodes) and any(
        proxy_node.starts_proxy and proxy_node.network.plain for proxy_node in nodes
    ):
        yield (
            "the ingress proxy is still starting and may use a non-standard port; run `cloudless ingress list` "
            "later to see the route's URL"
        )


def _list_certificate_problems(spec: WorkloadSpec, certificates: Mapping[str, CertificateStatus]) -> Iterator[str]:
    for host in (host for route in spec.service.routes for host in route.hosts):
        status = certificates.get(host)
        if status is not None and status.problem and status.state is not CertificateState.PENDING:
            yield _with_hint(f"certificate of {host}: {status.problem}", status.hint)


def _list_access_warnings(record: WorkloadRecord) -> Iterator[str]:
    for index, route in enumerate(record.spec.service.routes):
        if not route.is_private:
            continue
        path = f"spec.ingress[{index}].{name_restriction(route)}"
        if route.basic_auth and (route.allow_http or route.tls is RouteTls.NONE):
            yield f"{path}: passwords are sent unencrypted over plain HTTP"
        if route.port and record.has_open_ports:
            yield (
                f"{path}: port {route.port} is also reachable without authentication; deploy the workload again "
                "to make the port private"
            )


def _with_hint(text: str, hint: str) -> str:
    return f"{text}; {hint}" if hint else text
