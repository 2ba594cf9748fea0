"""Determine which hosts need a TLS certificate, and select the issuer and certificate for each host.

The result does not depend on the time, so all coordinators send proxies the same certificates for the same state.
"""

from __future__ import annotations

from collections import defaultdict
from dataclasses import dataclass
from enum import Enum

from cloudless.core.model import IssuedCertificate, OwnCertificate, PublishedConsole, RouteTls
from cloudless.core.network.certificates.certificate_catalog import INTERNAL, find_issued, list_custom
from cloudless.core.network.console.publication import CONSOLE_NAMESPACE, find_published_console, list_reserved_hosts
from cloudless.core.network.settings import network_of
from cloudless.core.state.cluster_view import View
from cloudless.core.text.urls import ANY_HOST

LETS_ENCRYPT = "https://acme-v02.api.letsencrypt.org/directory"
LETS_ENCRYPT_STAGING = "https://acme-staging-v02.api.letsencrypt.org/directory"

_PRIVATE_SUFFIXES = (
    *(".test", ".internal", ".local", ".localdomain", ".lan", ".home", ".corp", ".arpa", ".invalid", ".cloudless"),
    *(".example", ".example.com", ".example.org", ".example.net"),
)
_STRICTNESS = (RouteTls.NONE, RouteTls.AUTO, RouteTls.INTERNAL, RouteTls.OWN)
"""If the routes of a host have different TLS modes, the mode that comes later in this list applies."""


class CertificateSource(Enum):
    ACME = "ACME"
    INTERNAL = "INTERNAL"
    OWN = "OWN"


@dataclass(frozen=True, slots=True)
class TlsHost:
    """A host name that is served over TLS.

    `issuer` is an ACME directory URL or `INTERNAL`. If it is empty, a user supplies the custom certificate in `own`.
    """

    host: str
    namespace: str
    issuer: str = ""
    own: OwnCertificate | None = None

    @property
    def source(self) -> CertificateSource:
        if not self.issuer:
            return CertificateSource.OWN
        return CertificateSource.INTERNAL if self.issuer == INTERNAL else CertificateSource.ACME


def map_tls_hosts(view: View) -> dict[str, TlsHost]:
    """Return all host names that ingress routes and the console serve over TLS, in alphabetical order."""
    directory = network_of(view).acme_directory or LETS_ENCRYPT
    stored: dict[tuple[str, str], list[OwnCertificate]] = defaultdict(list)
    for certificate in list_custom(view):
        for name in certificate.chain.hosts:
            stored[certificate.namespace, name].append(certificate)
    tls_hosts = {}
    for host, (namespace, tls) in map_routed(view).items():
        matching = (*stored[namespace, host], *stored[namespace, "*." + host.partition(".")[2]])
        custom = max(matching, key=lambda candidate: candidate.chain.not_after_ms, default=None)
        if tls is RouteTls.INTERNAL:
            tls_hosts[host] = TlsHost(host, namespace, INTERNAL)
        elif tls is RouteTls.AUTO and custom is None:
            tls_hosts[host] = TlsHost(host, namespace, directory if can_validate(directory, host) else INTERNAL)
        elif tls is not RouteTls.NONE:
            tls_hosts[host] = TlsHost(host, namespace, own=custom)
    if console := find_published_console(view):
        tls_hosts[console.host] = build_console_tls_host(view, console)
    return dict(sorted(tls_hosts.items()))


def build_console_tls_host(view: View, console: PublishedConsole) -> TlsHost:
    if console.tls is RouteTls.OWN:
        own = next((custom for custom in list_custom(view) if custom.namespace == CONSOLE_NAMESPACE), None)
        return TlsHost(console.host, CONSOLE_NAMESPACE, own=own)
    directory = network_of(view).acme_directory or LETS_ENCRYPT
    uses_acme = console.tls is RouteTls.AUTO and can_validate(directory, console.host)
    return TlsHost(console.host, CONSOLE_NAMESPACE, directory if uses_acme else INTERNAL)


def find_served(view: View, tls_host: TlsHost) -> IssuedCertificate | OwnCertificate | None:
    """Return the record of the TLS certificate that the proxies present for a host name.

    After a change of issuer, the previous certificate is served until the new issuer has issued a certificate.
    """
    return find_issued(view, tls_host.host) if tls_host.issuer else tls_host.own


def can_validate(directory: str, host: str) -> bool:
    """Return whether an ACME certificate authority can validate the host name. `directory` is the URL of the CA's ACME
    directory.
    """
    is_address = ":" in host or host.rpartition(".")[2].isdecimal()
    if is_address or host == ANY_HOST or f".{host}".endswith(".localhost"):
        return False
    if directory not in (LETS_ENCRYPT, LETS_ENCRYPT_STAGING):
        return True
    return "." in host.removeprefix("*.") and not f".{host}".endswith(_PRIVATE_SUFFIXES)


def map_routed(view: View) -> dict[str, tuple[str, RouteTls]]:
    """Map each host name in the ingress routes to its namespace and TLS mode.

    If two namespaces use the same host, it belongs to the namespace with the older workload.
    """
    hosts: dict[str, tuple[str, RouteTls]] = {}
    routed = (
        entry
        for entry in view.workloads.values()
        if entry.record.spec.service.routes and not entry.record.deleted_at_ms
    )
    for workload in sorted(routed, key=lambda entry: (entry.create_revision, entry.record.namespace)):
        for route in workload.record.spec.service.routes:
            for host in route.hosts:
                namespace, tls = hosts.get(host, (workload.record.namespace, route.tls))
                if namespace == workload.record.namespace:
                    hosts[host] = namespace, max(tls, route.tls, key=_STRICTNESS.index)
    for reserved in list_reserved_hosts(view):
        hosts.pop(reserved, None)
    return hosts
