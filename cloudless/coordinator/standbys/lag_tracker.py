"""Bound the lag of a standby at its primary's last contact, without comparing wall clocks.

A standby's record contains the age that its snapshot had when the record was written, and every coordinator notes when
it received the record. While a standby falls behind a live primary, the leader rewrites the age after every
*checkpoint* period. The bound therefore survives a leader change, and even a restart of all coordinators.
"""

from __future__ import annotations

from cloudless.coordinator.agents.heartbeats import HeartbeatTable
from cloudless.coordinator.state.cluster_state_replica import Replica
from cloudless.core import keys
from cloudless.core.model import VolumeProtection, VolumeStandby
from cloudless.core.standbys.lag_bound import bound_lag_s, checkpoint_period_s
from cloudless.core.state import Applied
from cloudless.ports import Clock


class LagTracker:
    def __init__(self, replica: Replica, heartbeats: HeartbeatTable, clock: Clock) -> None:
        self._heartbeats = heartbeats
        self._clock = clock
        self._started_s = clock.monotonic_s()
        self._received_s: dict[str, float] = {}
        self._error_since_s: dict[str, float] = {}
        replica.listen(self._apply)

    def measure_lag_s(self, standby: VolumeStandby, protection: VolumeProtection, primary_id: str) -> float:
        """Return the largest lag that the standby can have had at the primary's last contact."""
        contact_s = self._measure_contact_s(standby, protection, primary_id)
        return bound_lag_s(standby, protection, contact_s)

    def measure_age_s(self, standby: VolumeStandby, protection: VolumeProtection) -> float:
        """Return the age of the standby's snapshot, without any time during which all coordinators were down."""
        return standby.age_ms / 1000 + self._measure_record_age_s(standby, protection)

    def measure_error_age_s(self, standby: VolumeStandby) -> float:
        """Return for how long this coordinator has seen the standby's current error, or 0 if there is none."""
        key, now_s = keys.volume_standby(standby.namespace, standby.name), self._clock.monotonic_s()
        return now_s - self._error_since_s.get(key, self._started_s) if standby.error else 0.0

    def is_checkpoint_due(self, standby: VolumeStandby, protection: VolumeProtection, primary_id: str) -> bool:
        """Return whether the age must be rewritten. Beyond the lag limit, the period grows with the age."""
        age_s = standby.age_ms / 1000
        period_s = age_s if age_s > protection.max_lag_s else checkpoint_period_s(protection)
        return self._measure_contact_s(standby, protection, primary_id) > period_s

    def _measure_contact_s(self, standby: VolumeStandby, protection: VolumeProtection, primary_id: str) -> float:
        """Return for how long after the age was written the primary kept sending heartbeats."""
        silence_s = self._heartbeats.find_heartbeat_age_s(primary_id)
        return 0.0 if silence_s is None else self._measure_record_age_s(standby, protection) - silence_s

    def _measure_record_age_s(self, standby: VolumeStandby, protection: VolumeProtection) -> float:
        key = keys.volume_standby(standby.namespace, standby.name)
        return self._clock.monotonic_s() - self._received_s.get(key, self._started_s - checkpoint_period_s(protection))

    def _apply(self, applied: Applied) -> None:
        for transition in applied.transitions if keys.Kind.VOLUME_STANDBY in applied.kinds else ():
            match transition.before, transition.after:
                case VolumeStandby() as before, VolumeStandby() as after:
                    if (before.captured_at_ms, before.age_ms) != (after.captured_at_ms, after.age_ms):
                        self._received_s[transition.key] = self._clock.monotonic_s()
                    if (before.node_id, before.error) != (after.node_id, after.error):
                        self._error_since_s[transition.key] = self._clock.monotonic_s()
                case VolumeStandby(), None:
                    self._received_s.pop(transition.key, None)
                    self._error_since_s.pop(transition.key, None)
