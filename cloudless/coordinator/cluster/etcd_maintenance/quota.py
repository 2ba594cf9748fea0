"""Monitor and forecast the free space of the local etcd member. User writes are rejected when free space is low."""

from __future__ import annotations

from collections import deque

from cloudless.coordinator.cluster.membership.members import Members
from cloudless.core.cluster.etcd_maintenance import SpaceSample, find_shortage, forecast_hours
from cloudless.core.cluster.etcd_maintenance.etcd_maintenance_planner import COMPACT_AT, URGENT_AT
from cloudless.core.cluster.etcd_maintenance.free_space import DOCTOR_HINT, USERS_SHARE
from cloudless.errors import NoSpace
from cloudless.ports import Clock

SAMPLE_PERIOD_S = 60.0
SAMPLES_MAX = 180


class QuotaMonitor:
    """Tracks the space usage of the local etcd member. `quota_bytes` is the configured quota."""

    def __init__(self, members: Members, clock: Clock, quota_bytes: int) -> None:
        self._members = members
        self._clock = clock
        self.quota_bytes = quota_bytes
        self._samples: deque[SpaceSample] = deque(maxlen=SAMPLES_MAX)
        self.hours_left: float | None = None

    @property
    def nospace(self) -> bool:
        status = self._members.status
        return status is not None and any(alarm.kind == "NOSPACE" for alarm in status.alarms)

    @property
    def in_use_bytes(self) -> int:
        return self._members.status.db_in_use_bytes if self._members.status else 0

    @property
    def under_pressure(self) -> bool:
        """Whether free space is so low that maintenance must run more often."""
        size_bytes = self._members.status.db_size_bytes if self._members.status else 0
        full = self.in_use_bytes >= COMPACT_AT * self.quota_bytes or size_bytes >= URGENT_AT * self.quota_bytes
        return self.nospace or full

    @property
    def shortage(self) -> str:
        """The reason why user writes are currently rejected, or "" if there is enough free space."""
        return find_shortage(self.in_use_bytes, self.quota_bytes, self.nospace)

    async def run(self) -> None:
        """Sample the space usage periodically and update the forecast."""
        while True:
            if self._members.status is not None:
                self._samples.append(SpaceSample(self._clock.monotonic_s(), self.in_use_bytes))
                self.hours_left = forecast_hours(tuple(self._samples), int(USERS_SHARE * self.quota_bytes))
            await self._clock.sleep(SAMPLE_PERIOD_S if self._samples else 1.0)

    def require_free_space(self) -> None:
        """Raise NoSpace if there is too little free space for user writes."""
        shortage = self.shortage
        if shortage:
            raise NoSpace(f"writes other than deletions are rejected, because {shortage}", hint=DOCTOR_HINT)
