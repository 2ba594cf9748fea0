"""Decide when the crashes of a starting service are a failure.

Many programs exit until their database is available and rely on being restarted. A crashing service is therefore
tolerated while another service is starting, and until it has had one complete attempt after that. A service without a
health check counts as ready before it accepts connections, so it extends the tolerance by a grace period.
"""

from __future__ import annotations

from dataclasses import dataclass, field

from cloudless.rpc.v1.workload_pb2 import Workload

CRASHES_MIN = 2
"""The number of consecutive crashes at which the output is reported, and at which a service can fail."""
GRACE_PERIOD_S = 60.0


@dataclass(slots=True)
class CrashWatch:
    """The crash counts of the services in one wait, keyed by workload name."""

    _tolerated_crashes: dict[str, int] = field(default_factory=dict)
    _unchecked_images_s: dict[str, float] = field(default_factory=dict)

    def record_started(self, workload: Workload, now_s: float) -> None:
        """Record that a service became ready during the wait."""
        if workload.summary.active and not workload.record.spec.HasField("readiness_probe"):
            self._unchecked_images_s[workload.record.spec.image] = now_s

    def has_failed(self, workload: Workload, crashes: int, now_s: float, *, others_are_starting: bool) -> bool:
        record = workload.record
        if others_are_starting:
            self._tolerated_crashes[record.name] = crashes
            return False
        # A service that runs the same image is part of the same application, and not its database.
        started_s = (at_s for image, at_s in self._unchecked_images_s.items() if image != record.spec.image)
        if any(now_s - at_s < GRACE_PERIOD_S for at_s in started_s):
            return False
        return crashes >= self._tolerated_crashes.get(record.name, 0) + CRASHES_MIN
