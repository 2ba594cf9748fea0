"""Turn changes in the state of standbys into events. A new leader does not repeat the current states."""

from __future__ import annotations

from cloudless.coordinator.controllers.event_messages import EventMessage
from cloudless.core.model import Severity
from cloudless.core.standbys.standby_status import StandbyState, list_standby_statuses
from cloudless.core.state import View

_EVENTS = {
    StandbyState.READY: ("VolumeStandbyReady", Severity.INFO),
    StandbyState.LAGGING: ("VolumeStandbyLagging", Severity.WARNING),
    StandbyState.BROKEN: ("VolumeStandbyBroken", Severity.ERROR),
    StandbyState.PRIMARY_DOWN: ("VolumePrimaryDown", Severity.ERROR),
}


class StandbyEvents:
    def __init__(self, view: View, now_ms: int) -> None:
        self._states = {status.subject: status.state for status in list_standby_statuses(view, now_ms)}

    def update(self, view: View, now_ms: int) -> list[EventMessage]:
        """Return an event for each group whose state has changed since the previous call."""
        statuses, messages = list_standby_statuses(view, now_ms), []
        for status in statuses:
            if status.state in _EVENTS and status.state is not self._states.get(status.subject):
                kind, severity = _EVENTS[status.state]
                message = status.message or f"the standby on node {status.node_id} is up to date"
                messages.append((kind, f"volume/{status.subject}", message, severity))
        self._states = {status.subject: status.state for status in statuses}
        return messages
