"""Find the host names of a workload that visitors cannot reach yet, regardless of its tasks."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from cloudless.core.model import WorkloadRecord
from cloudless.core.network.certificates.status import CertificateState, CertificateStatus
from cloudless.core.network.certificates.tls_hosts import CertificateSource
from cloudless.core.network.external_access.node_network_status import NetworkNode
from cloudless.core.network.proxy.route_digests import digest_certificate, digest_route
from cloudless.core.reason_codes import HostReason


def map_unready_hosts(
    record: WorkloadRecord, nodes: Sequence[NetworkNode], certificates: Mapping[str, CertificateStatus]
) -> dict[str, HostReason]:
    """Return the reason for each such host. `certificates` is keyed by host."""
    reports = _list_reports(nodes)
    reasons = {}
    for route in record.spec.service.routes:
        route_digest = digest_route(f"{record.namespace}/{record.name}", route)
        for host in route.hosts:
            certificate = certificates.get(host)
            needed = {route_digest, digest_certificate(host)} if certificate else {route_digest}
            if reason := _find_missing_prerequisite(nodes, certificate):
                reasons[host] = reason
            elif not all(needed <= report for report in reports):
                reasons[host] = HostReason.LOADING
    return reasons


def _list_reports(nodes: Sequence[NetworkNode]) -> list[set[str]]:
    """A report includes the items that the proxy has rejected, which are reported separately as its fault."""
    networks = (node.network for node in nodes if node.listens)
    return [set(network.loaded_digests.split()) for network in networks if network.loaded_digests is not None]


def _find_missing_prerequisite(
    nodes: Sequence[NetworkNode], certificate: CertificateStatus | None
) -> HostReason | None:
    if any(node.starts_proxy for node in nodes):
        return HostReason.LOADING
    if not any(node.listens for node in nodes):
        return HostReason.NO_PROXY
    if certificate is None or certificate.usable:
        return None
    if certificate.state is not CertificateState.PENDING or certificate.problem:
        return HostReason.NO_CERTIFICATE
    return HostReason.ORDERING if certificate.source is CertificateSource.ACME else HostReason.LOADING
