"""Build an event that the leader commits together with its change."""

from __future__ import annotations

import hashlib

from cloudless.core import keys
from cloudless.core.model import EventRecord, Severity
from cloudless.core.model.event import NOTIFIED_EVENTS
from cloudless.core.plan import PutRecord
from cloudless.core.state.cluster_view import View


def build_leader_event(
    view: View, kind: str, subject: str, message: str, now_ms: int, severity: Severity = Severity.INFO
) -> PutRecord:
    assert kind in NOTIFIED_EVENTS, "other events need a lease"
    leader = next(iter(view.candidates()), None)
    suffix = hashlib.sha256(f"{kind} {subject}".encode()).hexdigest()[:8]
    event = EventRecord(
        id=f"{now_ms:013d}-{suffix}",
        at_ms=now_ms,
        kind=kind,
        subject=subject,
        message=message,
        severity=severity,
        source=leader.record.coordinator_id if leader else "",
        term=leader.term if leader else 0,
    )
    return PutRecord(keys.event(event.id), event)
