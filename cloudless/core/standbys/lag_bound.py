"""The upper bound of a standby's lag, which decides whether the standby may be promoted automatically."""

from __future__ import annotations

from cloudless.core.model import VolumeProtection, VolumeStandby

CHECKPOINT_MARGIN_S = 2.0


def checkpoint_period_s(protection: VolumeProtection) -> float:
    """Return how often the leader records the age of a lagging standby.

    With the default settings, a healthy standby needs no checkpoints.
    """
    return min(protection.interval_s + CHECKPOINT_MARGIN_S, protection.max_lag_s / 4)


def bound_lag_s(standby: VolumeStandby, protection: VolumeProtection, contact_s: float = 0.0) -> float:
    """Return the largest possible lag if the primary was in contact for `contact_s` after the age was recorded."""
    return standby.age_ms / 1000 + max(checkpoint_period_s(protection), contact_s)
