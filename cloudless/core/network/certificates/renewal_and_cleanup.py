"""Plan which certificates the leader must order and which unused certificate records it must delete."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass, replace

from cloudless.core.model import IssuedCertificate
from cloudless.core.network.certificates.certificate_catalog import (
    INTERNAL,
    find_issued,
    key_of,
    list_issued,
    plan_put,
)
from cloudless.core.network.certificates.clock_skew import correct_future_timestamps
from cloudless.core.network.certificates.issuance import DAY_MS, next_try_ms, order_at
from cloudless.core.network.certificates.status import find_order_blocker
from cloudless.core.network.certificates.tls_hosts import TlsHost
from cloudless.core.plan import Change
from cloudless.core.state.cluster_view import View, record_unchanged
from cloudless.core.state.preview_catalog import find_domain_owner, is_former_preview_host

ACME_RETENTION_MS = 30 * DAY_MS
"""Retention period of an unused ACME certificate.

The route may be added again, and the record must outlast the week in which duplicate certificates are counted.
"""
DEFAULT_RETENTION_MS = DAY_MS
POLL_INTERVAL_MS = 30_000
WAITING_POLL_INTERVAL_MS = 1_000
"""Poll interval while a host is waiting for a proxy."""


@dataclass(frozen=True, slots=True)
class RenewalPlan:
    """The certificate work that the leader must do now.

    `due` lists the hosts with the fewest failures first.
    """

    due: tuple[TlsHost, ...]
    changes: tuple[Change, ...]
    next_poll_ms: int


def plan_renewals(view: View, hosts: Mapping[str, TlsHost], busy: Collection[str], now_ms: int) -> RenewalPlan:
    """Plan certificate orders and the deletion of unused certificate records. `hosts` contains the TLS hosts of `view`.

    Hosts in `busy` have an attempt in progress and are skipped.
    """
    issuers = {host: tls_host.issuer for host, tls_host in hosts.items() if tls_host.issuer}
    due, waits, poll_times_ms = [], {}, [now_ms + POLL_INTERVAL_MS]
    for host in (host for host in issuers if host not in busy):
        record = find_issued(view, host) or IssuedCertificate(host=host)
        if (due_ms := next_try_ms(record, issuers[host])) > now_ms:
            poll_times_ms.append(due_ms)
        elif (blocker := find_order_blocker(view, hosts[host], now_ms)) is None:
            order = order_at(record, issuers[host])
            due.append((order.refusals + order.attempts, host))
        elif blocker.passing:
            poll_times_ms.append(now_ms + WAITING_POLL_INTERVAL_MS)
            if blocker.timed and not record.waiting_since_ms:
                waits[host] = plan_put(view, replace(record, waiting_since_ms=now_ms), f"{host} is waiting for proxies")
    idle = (record for record in list_issued(view) if record.host not in busy and record.host not in waits)
    cleanups = (_plan_cleanup(view, record, issuers.get(record.host, ""), now_ms) for record in idle)
    changes = (*waits.values(), *filter(None, cleanups))
    return RenewalPlan(tuple(hosts[host] for _, host in sorted(due)), changes, min(poll_times_ms))


def _plan_cleanup(view: View, record: IssuedCertificate, issuer: str, now_ms: int) -> Change | None:
    updated = correct_future_timestamps(record, now_ms)
    updated = replace(updated, unused_since_ms=0 if issuer else updated.unused_since_ms or now_ms)
    if not issuer:
        updated = replace(updated, waiting_since_ms=0)
    if updated.order is not None and updated.order.directory != issuer:
        updated = replace(updated, order=replace(updated.order, token="", answer=""))
    if not issuer and not _is_retained(view, updated, now_ms):
        key, reason = key_of(record), f"delete the certificate for host {record.host} because it is no longer in use"
        return Change(deletes=(key,), preconditions=(record_unchanged(view, key),), reason=reason)
    return plan_put(view, updated, f"clean up the certificate record of {record.host}") if updated != record else None


def _is_retained(view: View, unused: IssuedCertificate, now_ms: int) -> bool:
    """Previews are often created again under the same name, and each order counts toward the CA's rate limits."""
    if unused.chain is not None and find_domain_owner(view, unused.host):
        return now_ms < unused.chain.not_after_ms
    if unused.chain is None and is_former_preview_host(view, unused.host):
        return False
    is_rate_limited = unused.issuer not in ("", INTERNAL) or unused.duplicates_ms
    retention_ms = ACME_RETENTION_MS if is_rate_limited else DEFAULT_RETENTION_MS
    return now_ms - unused.unused_since_ms < retention_ms
