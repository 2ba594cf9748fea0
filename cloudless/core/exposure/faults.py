"""What a manifest asks of the service network and does not get. Of what it does not ask for nothing is said."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from cloudless.core.exposure.entries import list_published, number_of
from cloudless.core.exposure.nodes import NetworkNode, tell_by_fault, tell_firewalls
from cloudless.core.exposure.route_checks import Verdict, check_firewalls, check_proxies
from cloudless.core.model import ExecutorKind, RouteTls, ServiceSpec, WorkloadRecord, WorkloadSpec
from cloudless.core.network.certificates.status import CertificateState, CertificateStatus
from cloudless.core.network.settings import LEVEL
from cloudless.core.tasks.discovered_ports import discovers_ports
from cloudless.core.versions import has_reached


def list_faults(
    record: WorkloadRecord, nodes: Sequence[NetworkNode], certificates: Mapping[str, CertificateStatus]
) -> list[str]:
    """Return what is missing, each with its cure. `certificates` are by host."""
    spec = record.spec
    found = [*_tell_names(spec, nodes), *_tell_unnumbered(spec), *_tell_published(spec, nodes)]
    if spec.service.routes:
        found += [*_tell_proxies(nodes), *_tell_certificates(spec, certificates), *_tell_open_logins(record)]
    return list(dict.fromkeys(found))


def _tell_names(spec: WorkloadSpec, nodes: Sequence[NetworkNode]) -> Iterator[str]:
    service = spec.service
    if not service.aliases and not any(one.port for one in service.ports):
        return
    # A Docker network knows aliases too, but no other port than the container's own.
    if spec.executor is ExecutorKind.PROCESS or any(one.port for one in service.ports):
        yield from _tell_kernels("there are no service addresses", nodes)
    else:
        yield from _tell_kernels("only containers of the same machine find each other", nodes)
    with_rules = [node for node in nodes if not node.network.plain]
    yield from tell_by_fault("names are not answered", ((node, node.network.names_fault) for node in with_rules))


def _tell_unnumbered(spec: WorkloadSpec) -> Iterator[str]:
    """Tell of ports that nothing leads to, once a manifest says how its workload is reached."""
    service = spec.service
    used = {one.name for one in service.ports} | {route.port for route in service.routes}
    used |= {probe.port for probe in (spec.liveness_probe, spec.readiness_probe) if probe is not None}
    names = [port.name for port in spec.ports if not number_of(spec, port)]
    aliases_lead_nowhere = bool(service.aliases) and len(names) == len(spec.ports) and not discovers_ports(spec)
    for name in names if service != ServiceSpec() else ():
        if aliases_lead_nowhere or name not in used:
            yield f"spec.ports: {name} has no number to use with the workload's name; give it one by `port`"


def _tell_published(spec: WorkloadSpec, nodes: Sequence[NetworkNode]) -> Iterator[str]:
    for port, number in list_published(spec):
        key = f"{number}/{port.protocol.value}"
        yield from _tell_kernels("no port is published", nodes)
        faults = ((node, node.network.port_faults.get(key, "")) for node in nodes)
        yield from tell_by_fault(f"{key} is not published", faults)
        yield from tell_firewalls(nodes)


def _tell_kernels(without_rules: str, nodes: Sequence[NetworkNode]) -> Iterator[str]:
    for what, plain in ((without_rules, True), ("the kernel's rules have a fault", False)):
        yield from tell_by_fault(what, ((one, one.network.kernel_fault) for one in nodes if one.network.plain is plain))


def _tell_proxies(nodes: Sequence[NetworkNode]) -> Iterator[str]:
    for check in (*check_proxies(nodes), *check_firewalls(nodes, frozenset())):
        if check.verdict is not Verdict.OK and check.subject != "start":
            yield _with_hint(check.text, check.hint)
    if not any(node.listens for node in nodes) and any(one.starts_proxy and one.network.plain for one in nodes):
        yield "the proxy is starting, and may get a high port: `cloudless ingress list` then shows the URL"


def _tell_certificates(spec: WorkloadSpec, certificates: Mapping[str, CertificateStatus]) -> Iterator[str]:
    for host in (host for route in spec.service.routes for host in route.hosts):
        status = certificates.get(host)
        if status is not None and status.problem and status.state is not CertificateState.PENDING:
            yield _with_hint(f"certificate of {host}: {status.problem}", status.hint)


def _tell_open_logins(record: WorkloadRecord) -> Iterator[str]:
    """Tell where basic authentication protects less than it seems to."""
    spec = record.spec
    opened = [port.name for port in spec.ports if port.host_port] + [port.name for port, _ in list_published(spec)]
    for index, route in enumerate(spec.service.routes):
        if not route.basic_auth:
            continue
        path = f"spec.ingress[{index}].basicAuth"
        if route.allow_http or route.tls is RouteTls.NONE:
            yield f"{path}: over plain HTTP passwords travel in clear"
        if route.port in opened:
            yield f"{path}: port {route.port} is also open without a login, by publish or hostPort"
        elif route.port and not has_reached(record.defaults_level, LEVEL):
            yield f"{path}: port {route.port} is also open without a login, until you apply with --new-defaults"


def _with_hint(text: str, hint: str) -> str:
    return f"{text}; {hint}" if hint else text
