"""Select the coordinator that sends notifications."""

from __future__ import annotations

from cloudless.core.monitoring.problems.coordinator_problems import Observations

HANDOVER_S = 40.0
"""How long a new sender waits, so that the previous sender can finish a delivery and store its state."""
UNSTABLE_MAX_S = 120.0
"""If the sender keeps changing for this long, new senders stop waiting. A duplicate is better than no message."""


class SenderSelection:
    """Tracks the sender as one coordinator observes it. `is_stable` means that the last handover is complete."""

    def __init__(self, now_s: float) -> None:
        self.is_stable = False
        self._sender_id = ""
        self._now_s = self._changed_at_s = self._last_stable_s = now_s

    def update(self, observed: Observations, now_s: float) -> None:
        if (sender_id := _select_sender(observed)) != self._sender_id:
            self._sender_id, self._changed_at_s = sender_id, now_s
        self._now_s, self.is_stable = now_s, now_s - self._changed_at_s >= HANDOVER_S
        if self.is_stable:
            self._last_stable_s = now_s

    def may_send(self, coordinator_id: str) -> bool:
        has_waited = self.is_stable or self._now_s - self._last_stable_s >= UNSTABLE_MAX_S
        return coordinator_id == self._sender_id and has_waited


def _select_sender(observed: Observations) -> str:
    """Return the ID of the coordinator that sends notifications, or "" if the voters are not known yet.

    Without a leader, the coordinators that can reach each other select the same sender. A coordinator that sees no
    leader only because its own etcd member has failed does not select itself.
    """
    healthy = observed.responding - observed.health_problems.keys()
    return observed.leader_id or min(healthy or observed.responding, default="")
