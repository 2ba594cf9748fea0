"""Record a task's crashes, so that their number and cause outlast the next attempt.

Many programs exit repeatedly until their database is available. Such a crash is counted, but it is not an incident.
Only incidents lead to a problem that remains after the task has recovered.
"""

from __future__ import annotations

from enum import StrEnum

from cloudless.core.model.task import CrashHistory
from cloudless.core.reason_codes import ReasonCode

WINDOW_MS = 3_600_000
INCIDENTS_MAX = 8
INCIDENT_GAP_MS = 15_000
"""Crashes that are closer together, such as simultaneous crashes of all replicas, are one incident."""
MESSAGE_LENGTH_MAX = 400


class FailureReason(StrEnum):
    """Why a task does not serve. The values are part of the API."""

    OUT_OF_MEMORY = "out-of-memory"
    HEALTH_CHECK = "health-check"
    START_FAILED = "start-failed"
    STOPPED_EXTERNALLY = "stopped-externally"
    EXITED = "exited"
    PAUSED = "paused"
    DEPENDENCY = "dependency"
    NOT_READY = "not-ready"


def classify_exit(reason_code: str) -> FailureReason:
    if ReasonCode.OUT_OF_MEMORY.matches(reason_code):
        return FailureReason.OUT_OF_MEMORY
    return (
        FailureReason.STOPPED_EXTERNALLY if ReasonCode.STOPPED_EXTERNALLY.matches(reason_code) else FailureReason.EXITED
    )


def record_crash(
    history: CrashHistory | None,
    reason: FailureReason,
    message: str,
    at_ms: int,
    *,
    is_consecutive: bool,
    was_up: bool = False,
    ran_s: float = 0.0,
) -> CrashHistory:
    """Add a crash to a history. `was_up` means that the program had finished starting."""
    if history is None or abs(at_ms - history.last_at_ms) >= WINDOW_MS:
        history = CrashHistory(first_at_ms=at_ms, loop_since_ms=at_ms)
    is_incident = was_up or reason in (FailureReason.OUT_OF_MEMORY, FailureReason.STOPPED_EXTERNALLY)
    incidents_ms = merge_incidents([*history.incidents_ms, *([at_ms] if is_incident else [])])
    return CrashHistory(
        count=history.count + 1,
        first_at_ms=history.first_at_ms,
        last_at_ms=at_ms,
        loop_since_ms=history.loop_since_ms if is_consecutive else at_ms,
        incidents_ms=incidents_ms[-INCIDENTS_MAX:],
        reason=reason.value,
        message=message[:MESSAGE_LENGTH_MAX],
        ran_s=ran_s,
    )


def merge_incidents(times_ms: list[int]) -> tuple[int, ...]:
    merged: list[int] = []
    for time_ms in sorted(times_ms):
        if not merged or time_ms - merged[-1] >= INCIDENT_GAP_MS:
            merged.append(time_ms)
    return tuple(merged)
