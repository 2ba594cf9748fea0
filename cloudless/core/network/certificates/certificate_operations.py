"""Handle user requests to store or delete a custom certificate, or to renew an issued certificate."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from datetime import UTC, datetime

from cloudless.core import keys
from cloudless.core.model import CertificateChain, ClaimsMark, IssuedCertificate, OwnCertificate
from cloudless.core.network.certificates.certificate_catalog import find_issued, list_custom, plan_put
from cloudless.core.network.certificates.clock_skew import is_not_yet_valid
from cloudless.core.network.certificates.issuance import MINUTE_MS, allowed_from_ms, request_renewal
from cloudless.core.network.certificates.status import REPUBLISH_HINT, find_order_blocker
from cloudless.core.network.certificates.tls_hosts import TlsHost, map_tls_hosts
from cloudless.core.network.console.publication import CONSOLE_NAMESPACE, list_reserved_hosts
from cloudless.core.plan import Change, PutRecord
from cloudless.core.state.cluster_view import View, record_unchanged
from cloudless.core.text.control_characters import escape_controls
from cloudless.core.text.urls import wildcard_of
from cloudless.errors import Conflict, FieldViolation, InvalidSpec, NotFound

CUSTOM_CERTIFICATES_MAX = 200
"""Maximum number of custom certificates per namespace."""
_LIST_HINT = "see `cloudless certificate list`"


def format_time(at_ms: int) -> str:
    return datetime.fromtimestamp(at_ms // 1000, UTC).strftime("%Y-%m-%d %H:%M UTC")


def require_current(chain: CertificateChain, now_ms: int) -> None:
    """Raise InvalidSpec if the certificate has expired or is not valid yet."""
    if chain.not_after_ms <= now_ms:
        message = f"the certificate expired at {format_time(chain.not_after_ms)}; obtain a new certificate"
    elif is_not_yet_valid(chain, now_ms):
        message = f"the certificate is not valid until {format_time(chain.not_before_ms)}; try again after that time"
    else:
        return
    raise InvalidSpec(
        [FieldViolation("certificate", message)], hint=f"the current time on the coordinator is {format_time(now_ms)}"
    )


def require_hosts(chain: CertificateChain, hosts: Iterable[str]) -> None:
    """Raise InvalidSpec unless the certificate is valid for all `hosts`."""
    for host in map(str.lower, hosts):
        if host not in chain.hosts and wildcard_of(host) not in chain.hosts:
            covered = ", ".join(chain.hosts[:5]) + (" and more" if chain.hosts[5:] else "")
            message = (
                f"the certificate is valid for {covered}, but not for {escape_controls(host[:255])}; "
                "use a certificate that includes this host name"
            )
            raise InvalidSpec([FieldViolation("certificate", message)])


def plan_storing(view: View, record: OwnCertificate) -> Change | None:
    """Return the change that stores a custom certificate, or None if it is already stored.

    Raises Conflict if the stored record is unreadable, the namespace has reached its limit, or the certificate is valid
    for the published console.
    """
    if reserved := [host for host in list_reserved_hosts(view) if host in record.chain.hosts]:
        raise Conflict(
            f"cannot store a certificate for {reserved[0]}, because it would be valid for the published console",
            hint="use a certificate without this name, or ask an admin to move the console to another host name",
        )
    if keys.own_certificate(record.namespace, record.name) in view.quarantined:
        raise Conflict(f"the stored certificate {record.name} cannot be read", hint="see `cloudless cluster status`")
    existing = {
        certificate.name: certificate for certificate in list_custom(view) if certificate.namespace == record.namespace
    }
    if record.name not in existing and len(existing) >= CUSTOM_CERTIFICATES_MAX:
        message = f"namespace {record.namespace} has reached the limit of {CUSTOM_CERTIFICATES_MAX} custom certificates"
        raise Conflict(message, hint=f"delete unused certificates; {_LIST_HINT}")
    if record.name in existing and existing[record.name].chain.pem == record.chain.pem:
        return None
    change = plan_put(view, record, f"store certificate {record.namespace}/{record.name}")
    # If the console is being published concurrently, the request that commits second is evaluated again.
    return replace(
        change,
        puts=(*change.puts, PutRecord(keys.CLAIMS, ClaimsMark())),
        preconditions=(*change.preconditions, record_unchanged(view, keys.CLAIMS)),
    )


def plan_deletion(view: View, namespace: str, name: str) -> Change:
    """Return the change that deletes a custom certificate. Raises NotFound."""
    condition = record_unchanged(view, keys.own_certificate(namespace, name))
    if not condition.mod_revision:
        hint = (
            f"{_LIST_HINT}; certificates from ACME or the internal CA are deleted automatically some time after "
            "their routes are removed"
        )
        raise NotFound(f"namespace {namespace} has no custom certificate {name}", hint=hint)
    return Change(deletes=(condition.key,), preconditions=(condition,), reason=f"delete certificate {namespace}/{name}")


def list_hosts_served(view: View, namespace: str, name: str) -> list[str]:
    """Return the host names that use a given custom certificate."""
    hosts = map_tls_hosts(view).values()
    return [
        tls_host.host
        for tls_host in hosts
        if tls_host.own is not None and (tls_host.namespace, tls_host.own.name) == (namespace, name)
    ]


def get_tls_host(view: View, namespace: str, host: str) -> TlsHost:
    """Look up the TLS settings of a host name in a namespace. If `namespace` is empty, all namespaces are searched.

    Raises NotFound if no route serves the host over TLS.
    """
    tls_host = map_tls_hosts(view).get(host.lower().removesuffix("."))
    if tls_host is None or namespace not in ("", tls_host.namespace):
        where = f" in namespace {namespace}" if namespace else ""
        raise NotFound(f"host {host[:253]!r} is not served over TLS by any route{where}", hint=_LIST_HINT)
    return tls_host


def plan_renewal(view: View, tls_host: TlsHost, now_ms: int) -> Change:
    """Return the change that renews a host's certificate immediately.

    Raises Conflict if the certificate cannot be renewed now.
    """
    if not tls_host.issuer:
        message = f"host {tls_host.host} uses a custom certificate, which the cluster cannot renew"
        hint = "store a new certificate with `cloudless certificate set`"
        raise Conflict(message, hint=REPUBLISH_HINT if tls_host.namespace == CONSOLE_NAMESPACE else hint)
    if (obstacle := find_order_blocker(view, tls_host, now_ms)) is not None:
        raise Conflict(obstacle.problem, hint=obstacle.hint)
    record = find_issued(view, tls_host.host) or IssuedCertificate(host=tls_host.host)
    if (allowed_ms := allowed_from_ms(record, tls_host.issuer)) > now_ms:
        message = (
            f"cannot request another certificate for {tls_host.host} until {format_time(allowed_ms + MINUTE_MS)} "
            "because of the certificate authority's rate limits"
        )
        raise Conflict(
            message,
            hint="retry after the rate limit resets; cloudless automatically requests missing certificates "
            "and renews expiring ones",
        )
    return plan_put(view, request_renewal(record), f"renew the certificate of {tls_host.host}")
