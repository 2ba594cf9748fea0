"""Which hosts need a certificate, where each one's comes from, and which one is served meanwhile.

No clock is asked: every coordinator hands proxies the same certificates for the same state.
"""

from __future__ import annotations

from collections import defaultdict
from dataclasses import dataclass
from enum import Enum

from cloudless.core.model import IssuedCertificate, OwnCertificate, RouteTls
from cloudless.core.network.certificates.records import INTERNAL, find_issued, list_own
from cloudless.core.network.settings import network_of
from cloudless.core.state.view import View

LETS_ENCRYPT = "https://acme-v02.api.letsencrypt.org/directory"
LETS_ENCRYPT_STAGING = "https://acme-staging-v02.api.letsencrypt.org/directory"

_PRIVATE_SUFFIXES = (
    *(".test", ".internal", ".local", ".localdomain", ".lan", ".home", ".corp", ".arpa", ".invalid", ".cloudless"),
    *(".example", ".example.com", ".example.org", ".example.net"),
)
_STRICTNESS = (RouteTls.NONE, RouteTls.AUTO, RouteTls.INTERNAL, RouteTls.OWN)
"""Where the routes of one host differ, the later one of these holds."""


class CertificateSource(Enum):
    ACME = "ACME"
    INTERNAL = "INTERNAL"
    OWN = "OWN"


@dataclass(frozen=True, slots=True)
class TlsHost:
    """A host that is served over TLS. `issuer` is an ACME directory or `INTERNAL`; "": a person brings `own`."""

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
    """Return every host that a route serves over TLS, in order."""
    directory = network_of(view).acme_directory or LETS_ENCRYPT
    stored: dict[tuple[str, str], list[OwnCertificate]] = defaultdict(list)
    for certificate in list_own(view):
        for name in certificate.chain.hosts:
            stored[certificate.namespace, name].append(certificate)
    found = {}
    for host, (namespace, tls) in sorted(_map_routed(view).items()):
        fitting = (*stored[namespace, host], *stored[namespace, "*." + host.partition(".")[2]])
        own = max(fitting, key=lambda one: one.chain.not_after_ms, default=None)
        if tls is RouteTls.INTERNAL:
            found[host] = TlsHost(host, namespace, INTERNAL)
        elif tls is RouteTls.AUTO and own is None:
            found[host] = TlsHost(host, namespace, directory if can_validate(directory, host) else INTERNAL)
        elif tls is not RouteTls.NONE:
            found[host] = TlsHost(host, namespace, own=own)
    return found


def find_served(view: View, wanted: TlsHost) -> IssuedCertificate | OwnCertificate | None:
    """Return the record whose chain proxies show: that of an earlier issuer, too, until the new one has issued."""
    return find_issued(view, wanted.host) if wanted.issuer else wanted.own


def can_validate(directory: str, host: str) -> bool:
    """Return whether the ACME authority at `directory` can know the host."""
    is_address = ":" in host or host.rpartition(".")[2].isdecimal()
    if is_address or f".{host}".endswith(".localhost"):
        return False
    if directory not in (LETS_ENCRYPT, LETS_ENCRYPT_STAGING):
        return True
    return "." in host.removeprefix("*.") and not f".{host}".endswith(_PRIVATE_SUFFIXES)


def _map_routed(view: View) -> dict[str, tuple[str, RouteTls]]:
    """Return the namespace and the kind of TLS of each host. Should two namespaces name one, the first has it."""
    found: dict[str, tuple[str, RouteTls]] = {}
    routed = (one for one in view.workloads.values() if one.record.spec.service.routes and not one.record.deleted_at_ms)
    for workload in sorted(routed, key=lambda one: (one.create_revision, one.record.namespace)):
        for route in workload.record.spec.service.routes:
            for host in route.hosts:
                namespace, tls = found.get(host, (workload.record.namespace, route.tls))
                if namespace == workload.record.namespace:
                    found[host] = namespace, max(tls, route.tls, key=_STRICTNESS.index)
    return found
