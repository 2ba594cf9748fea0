"""Declare the manifest field `volumes[].protect`."""

from __future__ import annotations

from cloudless.core.manifest.fields.declaration import Computed, Field, Nested, Record, always
from cloudless.core.manifest.fields.value_types import Choice, Duration
from cloudless.core.model import FailoverMode, VolumeProtection
from cloudless.core.model.storage.protection_limits import RANGES_S, fit_max_lag_s

_DURATIONS = {name: Duration(min_s=min_s, max_s=max_s) for name, (min_s, max_s) in RANGES_S.items()}
PROTECTION = Record(
    VolumeProtection,
    (
        Field(
            "failover",
            "failover",
            Choice(FailoverMode),
            "With `auto`, the cluster promotes the standby if the volume's node fails. In return, the tasks stop while "
            "their node cannot reach a majority of the coordinators.",
            written=always,
        ),
        Field("interval", "interval_s", _DURATIONS["interval_s"], "The time between updates of the standby."),
        Field(
            "maxLag",
            "max_lag_s",
            _DURATIONS["max_lag_s"],
            "A standby that is further behind is reported as a problem and is not promoted automatically.",
            default=Computed(fit_max_lag_s, ("interval",)),
            default_label="the larger of two intervals and 60",
        ),
        Field(
            "stopAfter",
            "stop_after_s",
            _DURATIONS["stop_after_s"],
            "With automatic failover, the tasks stop if their node is isolated for this long.",
        ),
        Field("stopGrace", "stop_grace_s", _DURATIONS["stop_grace_s"], "The time that an isolated task has to exit."),
    ),
)
PROTECT = Field(
    "protect",
    "protect",
    Nested(PROTECTION),
    "Keeps a [standby](../guides/failover.md) of a persistent volume on another node, as in "
    "`protect: {failover: auto}`. Removing this field does not remove the standby; run "
    "`cloudless volume unprotect` afterwards.",
    label="mapping",
)
