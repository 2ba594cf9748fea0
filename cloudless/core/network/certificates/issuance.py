"""Schedule certificate orders and record the progress of each order.

    start_attempt ──► (resume_order) ──► open_order ──► complete_order
          └─────────────────┴────────────────┴────────► fail_attempt

Each step is stored before the next step starts. An attempt counts as failed from the moment it starts, so a series of
crashing leaders contacts the CA no more often than one healthy leader. An order is stored with its private key before
the CA validates or signs anything, so the next leader fetches the same certificate.
"""

from __future__ import annotations

from dataclasses import dataclass, replace

from cloudless.core.model import CertificateChain, CertificateOrder, IssuedCertificate, SecretVersion
from cloudless.core.network.certificates.certificate_catalog import INTERNAL
from cloudless.core.network.certificates.tls_hosts import LETS_ENCRYPT

MINUTE_MS = 60_000
HOUR_MS = 60 * MINUTE_MS
DAY_MS = 24 * HOUR_MS
WEEK_MS = 7 * DAY_MS

INTERNAL_LIFETIME_MS = 90 * DAY_MS
REJECTION_BACKOFF_MS = (MINUTE_MS, 5 * MINUTE_MS, 15 * MINUTE_MS, 45 * MINUTE_MS, 2 * HOUR_MS, 6 * HOUR_MS)
"""Backoff delays after attempts that the CA rejects. The last delay repeats."""
OUTAGE_BACKOFF_MS = (10_000, 30_000, 2 * MINUTE_MS, 10 * MINUTE_MS)
"""Backoff delays after attempts that fail without a decision from the CA.

These failures do not count against any rate limit. A rejection resets this backoff.
"""
RESUMPTIONS_MAX = 5
"""Maximum number of times that an order is resumed while the CA is responding.

Abandoning the order counts as a rejection, because the next order counts against the rate limits.
"""
VALIDATIONS_PER_HOUR_MAX = 5
DUPLICATES_PER_WEEK_MAX = 5
"""The per-host rate limits of Let's Encrypt.

The weekly limit is applied only to Let's Encrypt, because other CAs may issue certificates that last only hours.
"""


@dataclass(frozen=True, slots=True)
class Failure:
    """The reason why a certificate order attempt failed.

    If `refused` is true, the CA rejected the order, which ends it. Otherwise the order can be resumed.
    """

    error: str
    refused: bool = False
    retry_after_ms: int = 0


def order_at(record: IssuedCertificate, issuer: str) -> CertificateOrder:
    """Return the state of the certificate order that was placed with the given issuer. Failed orders at other CAs are
    ignored.
    """
    existing = record.order
    return existing if existing is not None and existing.directory == issuer else CertificateOrder(directory=issuer)


def next_try_ms(record: IssuedCertificate, issuer: str) -> int:
    """Return the time at which to request a certificate from `issuer`, or 0 to request it immediately."""
    order = order_at(record, issuer)
    if order.token:  # an attempt is in progress, or was in progress when its leader died
        return 0
    needed_ms = record.renew_at_ms if record.issuer == issuer else 0
    return max(needed_ms, order.next_try_ms, allowed_from_ms(record, issuer))


def allowed_from_ms(record: IssuedCertificate, issuer: str) -> int:
    """Return the earliest time at which the CA's rate limits allow another certificate order. The limits also apply to
    manual renewals.
    """
    order = order_at(record, issuer)
    limits = [order.retry_after_ms]
    if len(order.validations_ms) >= VALIDATIONS_PER_HOUR_MAX:
        limits.append(order.validations_ms[0] + HOUR_MS)
    if issuer == LETS_ENCRYPT and len(record.duplicates_ms) >= DUPLICATES_PER_WEEK_MAX:
        limits.append(record.duplicates_ms[0] + WEEK_MS)
    return max(limits)


def start_attempt(record: IssuedCertificate, directory: str, key: SecretVersion, now_ms: int) -> IssuedCertificate:
    """Record the start of an attempt to obtain a certificate.

    `key` becomes the private key of the new certificate, unless an order with another key is still open.
    """
    order = order_at(record, directory)
    attempts = order.attempts + 1
    delay_ms = _backoff_ms(OUTAGE_BACKOFF_MS, attempts)
    started = replace(order, attempts=attempts, noted_at_ms=now_ms, next_try_ms=now_ms + delay_ms)
    return replace(record, order=started, next_key=record.next_key if order.url else key)


def resume_order(record: IssuedCertificate) -> IssuedCertificate:
    """Record that a pending ACME order is being resumed. Call this only if the CA is responding."""
    order = record.order
    assert order is not None, "start_attempt must be called first"
    return replace(record, order=replace(order, resumptions=order.resumptions + 1))


def open_order(
    record: IssuedCertificate, url: str, token: str, answer: str, now_ms: int, *, uses_dns: bool = False
) -> IssuedCertificate:
    """Record a new ACME order and its challenge. The proxies need this record to respond to the challenge.

    `token` is empty if the CA requires no challenge.
    """
    order = record.order
    assert order is not None, "start_attempt must be called first"
    if token and url != order.url:
        order = replace(order, validations_ms=(*order.validations_ms, now_ms)[-VALIDATIONS_PER_HOUR_MAX:])
    return replace(record, order=replace(order, url=url, token=token, answer=answer, uses_dns=uses_dns))


def fail_attempt(record: IssuedCertificate, failure: Failure, now_ms: int) -> IssuedCertificate:
    """Record a failed attempt to obtain a certificate, and schedule a retry. The existing certificate is kept."""
    order = record.order
    assert order is not None, "start_attempt must be called first"
    if failure.refused:
        order = replace(order, refusals=order.refusals + 1, attempts=0, resumptions=0, url="")
        delay_ms = _backoff_ms(REJECTION_BACKOFF_MS, order.refusals)
    else:
        delay_ms = _backoff_ms(OUTAGE_BACKOFF_MS, order.attempts)
    failed = replace(
        order,
        error=failure.error,
        noted_at_ms=now_ms,
        next_try_ms=now_ms + delay_ms,
        retry_after_ms=min(failure.retry_after_ms, now_ms + WEEK_MS),
        token="",
        answer="",
    )
    return replace(record, order=failed, next_key=record.next_key if failed.url else None)


def complete_order(record: IssuedCertificate, issuer: str, chain: CertificateChain, now_ms: int) -> IssuedCertificate:
    """Store a newly issued certificate in place of the current certificate. The new certificate was issued for
    `next_key`.

    Renewal is scheduled after two thirds of the new certificate's lifetime.
    """
    if record.next_key is None:  # already completed by a write whose response was lost
        return record
    duplicates_ms = (*record.duplicates_ms, now_ms) if issuer == LETS_ENCRYPT else record.duplicates_ms
    return replace(
        record,
        issuer=issuer,
        chain=chain,
        key=record.next_key,
        renew_at_ms=renewal_ms(issuer, chain, now_ms),
        order=None,
        next_key=None,
        waiting_since_ms=0,
        duplicates_ms=duplicates_ms[-DUPLICATES_PER_WEEK_MAX:],
    )


def renewal_ms(issuer: str, chain: CertificateChain, now_ms: int) -> int:
    """Return the renewal time for a certificate that is obtained at `now_ms`."""
    start_ms = max(chain.not_before_ms, now_ms)  # CAs backdate, so a short-lived certificate would be due immediately
    left_ms = chain.not_after_ms - start_ms
    return start_ms + (min(left_ms, INTERNAL_LIFETIME_MS) if issuer == INTERNAL else left_ms) * 2 // 3


def request_renewal(record: IssuedCertificate) -> IssuedCertificate:
    """Schedule a certificate renewal at the earliest time that the CA's rate limits allow."""
    return replace(record, renew_at_ms=0, order=record.order and replace(record.order, next_try_ms=0))


def _backoff_ms(delays_ms: tuple[int, ...], failures: int) -> int:
    return delays_ms[min(failures, len(delays_ms)) - 1]
