"""When a certificate is ordered, and what is recorded of each step.

    begin_attempt ──► (resume_order) ──► open_order ──► complete_order
          └─────────────────┴────────────────┴────────► fail_attempt

Each step is stored before the next is taken. An attempt counts as failed from its beginning, so that leaders that die
one after another ask no more often than one that lives. An order is stored with its key before the authority validates
or signs anything, so that whoever leads next fetches the same certificate.
"""

from __future__ import annotations

from dataclasses import dataclass, replace

from cloudless.core.model import CertificateChain, CertificateOrder, IssuedCertificate, SecretVersion
from cloudless.core.network.certificates.records import INTERNAL
from cloudless.core.network.certificates.sources import LETS_ENCRYPT

MINUTE_MS = 60_000
HOUR_MS = 60 * MINUTE_MS
DAY_MS = 24 * HOUR_MS
WEEK_MS = 7 * DAY_MS

INTERNAL_LIFETIME_MS = 90 * DAY_MS
PAUSES_MS = (MINUTE_MS, 5 * MINUTE_MS, 15 * MINUTE_MS, 45 * MINUTE_MS, 2 * HOUR_MS, 6 * HOUR_MS)
"""After each attempt that the authority refuses; the last one is repeated."""
OUTAGE_PAUSES_MS = (10_000, 30_000, 2 * MINUTE_MS, 10 * MINUTE_MS)
"""After each one that fails without a verdict, which counts against no limit. A refusal begins these anew."""
RESUMPTIONS_MAX = 5
"""Of one order, while the authority answers. Giving it up is a refusal: the next order counts against limits."""
VALIDATIONS_AN_HOUR_MAX = 5
DUPLICATES_A_WEEK_MAX = 5
"""Let's Encrypt's limits for one host. The second is kept for it alone: other authorities issue for hours only."""


@dataclass(frozen=True, slots=True)
class Failure:
    """Why an attempt failed. `refused`: by the authority's verdict, which ends the order; else it can be taken up."""

    error: str
    refused: bool = False
    retry_after_ms: int = 0


def order_at(record: IssuedCertificate, issuer: str) -> CertificateOrder:
    """Return how far it is at `issuer`: what failed at another authority does not count."""
    held = record.order
    return held if held is not None and held.directory == issuer else CertificateOrder(directory=issuer)


def next_try_ms(record: IssuedCertificate, issuer: str) -> int:
    """Return from when `issuer` is to be asked for a certificate; 0: at once."""
    order = order_at(record, issuer)
    if order.token:  # an attempt is under way, or was when its leader died
        return 0
    needed_ms = record.renew_at_ms if record.issuer == issuer else 0
    return max(needed_ms, order.next_try_ms, allowed_from_ms(record, issuer))


def allowed_from_ms(record: IssuedCertificate, issuer: str) -> int:
    """Return from when the authority's limits allow another attempt, whoever wants it."""
    order = order_at(record, issuer)
    limits = [order.retry_after_ms]
    if len(order.validations_ms) >= VALIDATIONS_AN_HOUR_MAX:
        limits.append(order.validations_ms[0] + HOUR_MS)
    if issuer == LETS_ENCRYPT and len(record.duplicates_ms) >= DUPLICATES_A_WEEK_MAX:
        limits.append(record.duplicates_ms[0] + WEEK_MS)
    return max(limits)


def begin_attempt(record: IssuedCertificate, directory: str, key: SecretVersion, now_ms: int) -> IssuedCertificate:
    """Count an attempt. `key` is that of the certificate to come, unless an order for another one is open."""
    order = order_at(record, directory)
    attempts = order.attempts + 1
    pause_ms = _pause_ms(OUTAGE_PAUSES_MS, attempts)
    begun = replace(order, attempts=attempts, noted_at_ms=now_ms, next_try_ms=now_ms + pause_ms)
    return replace(record, order=begun, next_key=record.next_key if order.url else key)


def resume_order(record: IssuedCertificate) -> IssuedCertificate:
    """Count that the open order is taken up again, at an authority that answers."""
    order = record.order
    assert order is not None, "the attempt has begun"
    return replace(record, order=replace(order, resumptions=order.resumptions + 1))


def open_order(record: IssuedCertificate, url: str, token: str, answer: str, now_ms: int) -> IssuedCertificate:
    """Keep the order, and have proxies answer its challenge (`token` "": the authority asks for none)."""
    order = record.order
    assert order is not None, "the attempt has begun"
    if token and url != order.url:
        order = replace(order, validations_ms=(*order.validations_ms, now_ms)[-VALIDATIONS_AN_HOUR_MAX:])
    return replace(record, order=replace(order, url=url, token=token, answer=answer))


def fail_attempt(record: IssuedCertificate, failure: Failure, now_ms: int) -> IssuedCertificate:
    """Keep why it failed and when to try again. The certificate that there is stays."""
    order = record.order
    assert order is not None, "the attempt has begun"
    if failure.refused:
        order = replace(order, refusals=order.refusals + 1, attempts=0, resumptions=0, url="")
        pause_ms = _pause_ms(PAUSES_MS, order.refusals)
    else:
        pause_ms = _pause_ms(OUTAGE_PAUSES_MS, order.attempts)
    failed = replace(
        order,
        error=failure.error,
        noted_at_ms=now_ms,
        next_try_ms=now_ms + pause_ms,
        retry_after_ms=min(failure.retry_after_ms, now_ms + WEEK_MS),
        token="",
        answer="",
    )
    return replace(record, order=failed, next_key=record.next_key if failed.url else None)


def complete_order(record: IssuedCertificate, issuer: str, chain: CertificateChain, now_ms: int) -> IssuedCertificate:
    """Put the certificate for `next_key` in the old one's place, to be renewed after two thirds of its lifetime."""
    if record.next_key is None:  # done already, by a write whose answer was lost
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
        duplicates_ms=duplicates_ms[-DUPLICATES_A_WEEK_MAX:],
    )


def renewal_ms(issuer: str, chain: CertificateChain, now_ms: int) -> int:
    """Return when to renew a certificate that is got now."""
    start_ms = max(chain.not_before_ms, now_ms)  # authorities date back: a short-lived one would be due at once
    left_ms = chain.not_after_ms - start_ms
    return start_ms + (min(left_ms, INTERNAL_LIFETIME_MS) if issuer == INTERNAL else left_ms) * 2 // 3


def ask_renewal(record: IssuedCertificate) -> IssuedCertificate:
    """Have a new one ordered as soon as the authority's limits allow."""
    return replace(record, renew_at_ms=0, order=record.order and replace(record.order, next_try_ms=0))


def _pause_ms(pauses_ms: tuple[int, ...], times: int) -> int:
    return pauses_ms[min(times, len(pauses_ms)) - 1]
