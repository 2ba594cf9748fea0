"""Calculate certificate lifetimes, renewal times and retry delays.

A certificate is renewed at about half of its lifetime, and a failed renewal is retried until it succeeds. This leaves
the other half of the lifetime to notice and fix a failure. The renewal time has a jitter, so that a thousand agents
that enrolled in the same minute do not renew in the same minute. The jitter is derived from the owner's name and is
therefore stable across restarts.
"""

from __future__ import annotations

import hashlib
from dataclasses import dataclass
from enum import Enum

HALF = 0.5
JITTER = 0.1
"""Maximum jitter, as a fraction of the lifetime. The jitter only makes a renewal earlier."""
RETRY_MIN_MS = 1_000
RETRY_MAX_MS = 300_000
RETRY_EXPIRED_MAX_MS = 30_000
RETRY_DIVISOR = 20
"""The retry delay is the remaining validity divided by this number. After expiry, the full lifetime is divided."""
BACKDATED_MS = 300_000
"""Maximum backdating of a certificate, to tolerate clock skew. It is also limited to a tenth of the lifetime."""
MARGIN_MS = 600_000
MARGIN_LIFETIMES = 0.1
"""Maximum extra time for which a replaced CA is trusted, as a fraction of the certificate lifetime."""
STALE_LIFETIMES = 0.25
"""The fraction of the lifetime that is granted even if the signer's state is very old.

This keeps renewals working without a quorum.
"""


class Freshness(Enum):
    FRESH = "fresh"
    DUE = "due"
    EXPIRED = "expired"


@dataclass(frozen=True, slots=True)
class Validity:
    """The validity period of a certificate, in milliseconds since the Unix epoch."""

    not_before_ms: int
    not_after_ms: int


def build_validity(now_ms: int, lifetime_s: float) -> Validity:
    """Return the validity period for a certificate that is issued now."""
    lifetime_ms = int(lifetime_s * 1000)
    return Validity(now_ms - min(BACKDATED_MS, lifetime_ms // 10), now_ms + lifetime_ms)


def find_lifetime_s(lifetime_s: int, stale_s: float) -> float:
    """Return the lifetime of a new certificate, in seconds. The lifetime is shorter if the signing coordinator's copy
    of the cluster state is stale. `stale_s` is the age of that state in seconds.

    The CA may have been replaced just after the signer's last update. The certificate must not outlive the trust in
    that CA, so it expires when a certificate from that moment would expire, plus the margin.
    """
    return max(STALE_LIFETIMES * lifetime_s, lifetime_s - max(0.0, stale_s - margin_ms(lifetime_s) / 1000))


def margin_ms(lifetime_s: int) -> int:
    """Return how long an old CA remains trusted after it has been replaced. The CA is trusted for `lifetime_s` plus
    this period.
    """
    return int(min(MARGIN_MS, MARGIN_LIFETIMES * lifetime_s * 1000))


def renew_at_ms(validity: Validity, name: str) -> int:
    """Return the time at which the certificate of `name` should be renewed."""
    life_ms = validity.not_after_ms - validity.not_before_ms
    share = int.from_bytes(hashlib.sha256(name.encode()).digest()[:4]) / 2**32
    return validity.not_before_ms + int(life_ms * (HALF - JITTER * share))


def overdue_at_ms(validity: Validity) -> int:
    """Return the time from which a missing renewal is a problem. A quarter of the lifetime is then left."""
    return validity.not_after_ms - (validity.not_after_ms - validity.not_before_ms) // 4


def classify_freshness(validity: Validity, name: str, now_ms: int) -> Freshness:
    """Return whether a certificate is fresh, due for renewal or expired."""
    if now_ms >= validity.not_after_ms:
        return Freshness.EXPIRED
    return Freshness.DUE if now_ms >= renew_at_ms(validity, name) else Freshness.FRESH


def retry_after_ms(validity: Validity, now_ms: int) -> int:
    """Return the delay before retrying a failed certificate renewal. The delay shrinks as the expiry approaches."""
    remaining_ms = validity.not_after_ms - now_ms
    if remaining_ms <= 0:
        life_ms = validity.not_after_ms - validity.not_before_ms
        return min(RETRY_EXPIRED_MAX_MS, max(RETRY_MIN_MS, life_ms // RETRY_DIVISOR))
    return min(RETRY_MAX_MS, max(RETRY_MIN_MS, remaining_ms // RETRY_DIVISOR))


def days_left(validity: Validity, now_ms: int) -> float:
    """Return the number of days until the certificate expires, which is negative after expiry."""
    return (validity.not_after_ms - now_ms) / 86_400_000
