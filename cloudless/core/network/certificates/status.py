"""Report the status of each host's certificate to users.

The status shows which certificate is served, what blocks a new order, and when the next attempt is due.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from enum import Enum
from typing import NamedTuple

from cloudless.core import keys
from cloudless.core.backups.drill_isolation import is_drill
from cloudless.core.model import DnsZone, IssuedCertificate
from cloudless.core.network.certificates.certificate_catalog import INTERNAL, account_id, find_issued
from cloudless.core.network.certificates.clock_skew import is_not_yet_valid
from cloudless.core.network.certificates.issuance import DAY_MS, MINUTE_MS, next_try_ms, order_at
from cloudless.core.network.certificates.tls_hosts import CertificateSource, TlsHost, find_served, map_tls_hosts
from cloudless.core.network.console.publication import CONSOLE_NAMESPACE, list_console_nodes
from cloudless.core.network.public_dns.zone_catalog import describe_failure, find_zone
from cloudless.core.network.settings import is_proxy_node, network_of
from cloudless.core.state.cluster_view import View

CUSTOM_EXPIRY_WARNING_MS = 21 * DAY_MS
"""A custom certificate is EXPIRING for this long before it expires, but at most for the last quarter of its lifetime.
"""
PROXY_START_WAIT_MS = 2 * MINUTE_MS
"""How long a host's first order waits for proxies that are still starting, once another proxy is listening."""
REPUBLISH_HINT = "publish the console again with a new certificate"
_SET_COMMAND = "run `cloudless certificate set NAME CERT_FILE KEY_FILE -n {}` to store a new certificate"


class CertificateState(Enum):
    """The state of a host's certificate.

    VALID     the certificate is served and no action is needed
    RENEWING  the certificate is served and its replacement is being ordered
    PENDING   the first certificate is being ordered
    FAILING   the last order failed or a clock is wrong; an earlier certificate may still be served
    EXPIRING  a user must replace the custom certificate soon
    EXPIRED   the served certificate has expired
    MISSING   there is no certificate, and none can be issued until a user acts
    """

    VALID = "VALID"
    RENEWING = "RENEWING"
    PENDING = "PENDING"
    FAILING = "FAILING"
    EXPIRING = "EXPIRING"
    EXPIRED = "EXPIRED"
    MISSING = "MISSING"


@dataclass(frozen=True, slots=True, kw_only=True)
class CertificateStatus:
    """The status of the certificate for one host.

    `usable` is true if an unexpired certificate is served. `name` is set only for a custom certificate. `next_try_ms`
    is 0 if no future attempt is scheduled.
    """

    host: str
    namespace: str
    source: CertificateSource
    state: CertificateState = CertificateState.VALID
    usable: bool = False
    name: str = ""
    issuer_name: str = ""
    not_before_ms: int = 0
    not_after_ms: int = 0
    next_try_ms: int = 0
    problem: str = ""
    hint: str = ""


class OrderBlocker(NamedTuple):
    """The reason why a certificate cannot be ordered.

    `passing` means that the problem may resolve without user action. `timed` means that it blocks the order only for a
    limited time.
    """

    problem: str
    hint: str
    passing: bool = False
    timed: bool = False


def find_certificate_status(view: View, host: str, now_ms: int) -> CertificateStatus | None:
    """Return the certificate status of a host, or None if no route serves the host over TLS.

    `host` must be spelled as it is in the routes.
    """
    tls_host = map_tls_hosts(view).get(host)
    return describe_certificate(view, tls_host, now_ms) if tls_host is not None else None


def list_certificate_statuses(view: View, now_ms: int) -> list[CertificateStatus]:
    """Return the certificate status of every host that is served over TLS, sorted by host."""
    return [describe_certificate(view, tls_host, now_ms) for tls_host in map_tls_hosts(view).values()]


def find_order_blocker(view: View, tls_host: TlsHost, now_ms: int) -> OrderBlocker | None:
    """Return the problem that prevents the leader from ordering the host's certificate, or None."""
    issuer_id = INTERNAL if tls_host.issuer == INTERNAL else account_id(tls_host.issuer)
    record = find_issued(view, tls_host.host) or IssuedCertificate(host=tls_host.host)
    # Without the network settings the issuer is unknown. Hosts meant for a private CA could be sent to a public CA or
    # to the internal CA.
    settings = () if record.issuer == tls_host.issuer == INTERNAL else (keys.NETWORK,)
    for key in (keys.issued_certificate(tls_host.host), keys.certificate_issuer(issuer_id), *settings):
        if key in view.quarantined:
            return OrderBlocker(f"the stored record {key} cannot be read", "see `cloudless cluster status`")
    if tls_host.issuer == INTERNAL:
        return None
    if is_drill(view):
        return OrderBlocker("a recovery drill does not order certificates", "a real recovery orders it automatically")
    if select_challenge_zone(view, tls_host, record) is not None:
        return None
    if tls_host.host.startswith("*."):
        if find_zone(view, tls_host.host, tls_host.namespace):
            return OrderBlocker("the DNS zone of this host is not being updated", "see `cloudless dns list`")
        return OrderBlocker(
            f"a wildcard certificate needs a DNS challenge, but namespace {tls_host.namespace} may use no DNS zone for "
            "this host",
            f"run `cloudless dns add`, {_SET_COMMAND.format(tls_host.namespace)}, or set `tls: internal`",
        )
    if not view.authorities:
        return OrderBlocker(
            "this cluster runs without TLS, so it has no cluster key to encrypt the private key of a public "
            "certificate",
            "set CLOUDLESS_TLS_ENABLED=true for coordinators and agents, or set `tls: internal` on the route",
        )
    waited_ms = now_ms - (record.waiting_since_ms or now_ms)
    return _find_proxy_blocker(view, tls_host, patient=record.chain is None and waited_ms < PROXY_START_WAIT_MS)


def select_challenge_zone(view: View, tls_host: TlsHost, record: IssuedCertificate) -> DnsZone | None:
    """Return the zone for a DNS-01 challenge, or None to use HTTP-01.

    The methods alternate after each rejection, because the CA may be unable to reach either the zone or the proxies.
    """
    tries_http = order_at(record, tls_host.issuer).refusals % 2 and not tls_host.host.startswith("*.")
    zone = None if tries_http else find_zone(view, tls_host.host, tls_host.namespace)
    return None if zone is None or describe_failure(view, zone) else zone


def _find_proxy_blocker(view: View, tls_host: TlsHost, *, patient: bool) -> OrderBlocker | None:
    """Return the reason why the proxies cannot respond to an ACME challenge yet, if there is one.

    A failed proxy does not block the order, because the host name may not point to it. A starting proxy may never
    finish starting, so it blocks the order only if `patient` is true.
    """
    settings = network_of(view)
    if tls_host.namespace == CONSOLE_NAMESPACE:
        proxy_nodes = [node for node in list_console_nodes(view) if node.reachable]
    else:
        proxy_nodes = [node for node in view.nodes.values() if node.reachable and is_proxy_node(node, settings)]
    reports = {
        node.id: node.info.network for node in proxy_nodes if node.info is not None and node.info.network is not None
    }
    starting = sorted(
        name for name, report in reports.items() if not (report.http_port or report.https_port or report.proxy_fault)
    )
    problem = (
        f"the proxies must respond to the ACME challenge, but the proxy on node {starting[0]} is still starting"
        if starting
        else "the proxies must respond to the ACME challenge, but no proxy is listening for HTTP"
    )
    if not any(report.http_port for report in reports.values()):
        return OrderBlocker(
            problem,
            "the certificate will be requested automatically when the reverse proxies on the nodes are ready",
            passing=True,
        )
    if starting and patient:
        hint = (
            "the certificate will be requested automatically when the reverse proxies on all nodes are ready, or "
            f"after {PROXY_START_WAIT_MS // MINUTE_MS} minutes at the latest"
        )
        return OrderBlocker(problem, hint, passing=True, timed=True)
    return None


def describe_certificate(view: View, tls_host: TlsHost, now_ms: int) -> CertificateStatus:
    status = CertificateStatus(host=tls_host.host, namespace=tls_host.namespace, source=tls_host.source)
    served = find_served(view, tls_host)
    if served is not None and served.chain is not None:
        status = replace(
            status,
            usable=now_ms < served.chain.not_after_ms,
            name=tls_host.own.name if tls_host.own is not None else "",
            issuer_name=served.chain.issuer_name,
            not_before_ms=served.chain.not_before_ms,
            not_after_ms=served.chain.not_after_ms,
        )
    status = _evaluate_issued(view, tls_host, status, now_ms) if tls_host.issuer else _evaluate_custom(status, now_ms)
    if status.not_after_ms and not status.usable:
        return replace(status, state=CertificateState.EXPIRED, problem=status.problem or "the certificate has expired")
    return status


def _evaluate_custom(status: CertificateStatus, now_ms: int) -> CertificateStatus:
    command = REPUBLISH_HINT if status.namespace == CONSOLE_NAMESPACE else _SET_COMMAND.format(status.namespace)
    if not status.name:
        problem = f"no certificate in namespace {status.namespace} covers this host"
        return replace(status, state=CertificateState.MISSING, problem=problem, hint=command)
    if status.not_after_ms - now_ms > min(CUSTOM_EXPIRY_WARNING_MS, (status.not_after_ms - status.not_before_ms) // 4):
        return status
    return replace(
        status,
        state=CertificateState.EXPIRING,
        problem=f"certificate {status.name} {'expires soon' if status.usable else 'has expired'}",
        hint=command.replace("NAME", status.name),
    )


def _evaluate_issued(view: View, tls_host: TlsHost, status: CertificateStatus, now_ms: int) -> CertificateStatus:
    record = find_issued(view, tls_host.host) or IssuedCertificate(host=tls_host.host)
    due_ms = next_try_ms(record, tls_host.issuer)
    status = replace(status, next_try_ms=due_ms if due_ms > now_ms else 0)
    if record.issuer == tls_host.issuer and now_ms < record.renew_at_ms:
        if record.chain is not None and is_not_yet_valid(record.chain, now_ms):
            problem = (
                "the certificate is not valid yet according to this coordinator's clock; if the clock is behind, "
                "the certificate may be renewed too late"
            )
            hint = "correct the clocks of the coordinators and the certificate authority"
            return replace(status, state=CertificateState.FAILING, problem=problem, hint=hint)
        return status
    state = CertificateState.RENEWING if status.usable else CertificateState.PENDING
    if (blocker := find_order_blocker(view, tls_host, now_ms)) is not None:
        if not blocker.passing:
            state = CertificateState.FAILING if status.usable else CertificateState.MISSING
        return replace(status, state=state, next_try_ms=0, problem=blocker.problem, hint=blocker.hint)
    if error := order_at(record, tls_host.issuer).error:
        hint = f"fix the cause, then run `cloudless certificate renew {tls_host.host}` to retry immediately"
        return replace(status, state=CertificateState.FAILING, problem=error, hint=hint)
    return replace(status, state=state)
