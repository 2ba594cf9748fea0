"""The valid settings of a protected volume, which are the same for manifests and for `volume protect`."""

from __future__ import annotations

from cloudless.core.model.storage.standby import VolumeProtection

RANGES_S = {
    "interval_s": (1.0, 3_600.0),
    "max_lag_s": (2.0, 86_400.0),
    "stop_after_s": (10.0, 3_600.0),  # A shorter fence would stop tasks during an etcd election.
    "stop_grace_s": (1.0, 600.0),
}
LAG_INTERVALS_MIN = 2
"""A healthy standby is up to one interval and one transfer behind, so the lag limit must be at least two intervals."""


def fit_max_lag_s(max_lag_s: float, interval_s: float) -> float:
    """Return the lag limit, raised if necessary so that a healthy standby stays within it."""
    return max(max_lag_s, LAG_INTERVALS_MIN * interval_s)


def check_max_lag(protection: VolumeProtection) -> str:
    """Return why the lag limit is too low for the interval, or "" if it is valid."""
    required_s = fit_max_lag_s(protection.max_lag_s, protection.interval_s)
    return f"must be at least {required_s:g}s, which is twice the interval" if required_s > protection.max_lag_s else ""
