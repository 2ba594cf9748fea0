"""Create a `TaskCrashed` event for a workload when one of its tasks crashes, with a rate limit for crash loops.

The first crashes of a workload are reported immediately. After that, the interval between events doubles up to a
maximum, and each event describes the latest crash and counts the others. The state is kept in memory, so the rate limit
starts again under a new leader.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import NamedTuple

from cloudless.coordinator.controllers.event_messages import EventMessage
from cloudless.core.backoff import compute_backoff
from cloudless.core.model import Instance, Severity, TaskObserved, TaskState
from cloudless.core.reason_codes import ReasonCode
from cloudless.core.state import Transition, View
from cloudless.core.tasks.state_machine import describe_end

KIND = "TaskCrashed"
RETENTION_S = 7 * 86_400
"""Crash events are kept as long as the logs that they refer to, which is much longer than other events."""
IMMEDIATE_EVENTS = 3
INTERVAL_FIRST_S = 60.0
INTERVAL_MAX_S = 4 * 3600.0
QUIET_S = 1800.0
"""A workload that has not crashed for this long is no longer rate-limited."""
_ENDED = (TaskState.BACKOFF, TaskState.FAILED)


class Crash(NamedTuple):
    """The latest crash that a status report shows. `total` includes the earlier crashes that were never reported."""

    attempt: int
    cause: str
    total: int = 1


def find_crash(before: TaskObserved | None, after: TaskObserved) -> Crash | None:
    """Return the crash that happened between two reports of a task, or None.

    A failed start, a successful exit, a restart that a user requested and a stop are not crashes.
    """
    has_exit_status = after.signal > 0 or after.exit_code >= 0
    plain = describe_end(
        Instance(task_id=after.task_id, attempt=0, running=False, exit_code=after.exit_code, signal=after.signal)
    )
    status = f"signal {after.signal}" if after.signal else f"exit code {after.exit_code}"
    if not has_exit_status or (after.retries == 0 and after.state is not TaskState.FAILED):
        return None
    # Agents report only the latest state, so an attempt may have ended without a report.
    reported = before.attempt - (before.state not in _ENDED) if before else 0
    if after.state in _ENDED and after.started_at_ms and after.attempt > reported:
        if not ReasonCode.EXITED.matches(after.reason_code):
            return Crash(after.attempt, f"{status}: {after.message}", after.attempt - reported)
        return Crash(after.attempt, after.message, after.attempt - reported) if after.exit_code else None
    if after.attempt - 1 <= reported or not _may_have_run(before, after):
        return None
    if before is not None and after.probe_failures > before.probe_failures:
        return Crash(after.attempt - 1, f"{status}: the liveness probe failed", after.attempt - 1 - reported)
    return Crash(after.attempt - 1, plain, after.attempt - 1 - reported) if after.exit_code else None


def _may_have_run(before: TaskObserved | None, after: TaskObserved) -> bool:
    """Return whether the exit status in `after` is new. An attempt that fails to start keeps the earlier status."""
    if before is None or before.state is TaskState.RUNNING:
        return True
    return (before.exit_code, before.signal) != (after.exit_code, after.signal)


@dataclass(slots=True)
class _RateLimit:
    """The state of one workload. `pending` is the message for the latest of the `unreported` crashes."""

    crashed_s: float = 0.0
    allowed_s: float = 0.0
    events: int = 0
    unreported: int = 0
    pending: str = ""


class CrashEvents:
    """Collects crashes with `observe`, and returns their events from `take_due`. Times are monotonic."""

    def __init__(self) -> None:
        self._limits: dict[str, _RateLimit] = {}
        self._due: list[EventMessage] = []

    def observe(self, transition: Transition, view: View, now_s: float) -> bool:
        """Record the crash that a state change shows. Return whether there was a crash."""
        before, after = transition.before, transition.after
        if not isinstance(after, TaskObserved) or (task := view.tasks.get(after.task_id)) is None:
            return False
        if (crash := find_crash(before if isinstance(before, TaskObserved) else None, after)) is None:
            return False
        subject = f"workload/{task.desired.namespace}/{task.desired.workload}"
        self._release(subject, now_s)
        limit = self._limits.setdefault(subject, _RateLimit())
        limit.crashed_s, limit.unreported = now_s, limit.unreported + crash.total
        limit.pending = (
            f"attempt {crash.attempt} of task {task.id} on node {after.node_id} crashed: {crash.cause}; "
            f"to see its output, run `cloudless task logs {task.id} --attempt {crash.attempt}`"
        )
        self._release(subject, now_s)
        return True

    def take_due(self, now_s: float) -> list[EventMessage]:
        """Return the events that the rate limit allows now."""
        for subject in list(self._limits):
            self._release(subject, now_s)
        due, self._due = self._due, []
        return due

    def find_wait_s(self, now_s: float) -> float | None:
        """Return the time until the next delayed event is due, or None if no event is delayed."""
        times_s = (_get_due_s(limit) for limit in self._limits.values() if limit.unreported)
        return min((max(0.0, due_s - now_s) for due_s in times_s), default=None)

    def _release(self, subject: str, now_s: float) -> None:
        """Create the delayed event of a workload if it is due, and end the rate limit of a quiet workload."""
        if (limit := self._limits.get(subject)) is None:
            return
        if limit.unreported and now_s >= _get_due_s(limit):
            prefix = f"{limit.unreported} crashes since the last event; most recently, " if limit.unreported > 1 else ""
            self._due.append((KIND, subject, prefix + limit.pending, Severity.WARNING))
            limit.events, limit.unreported = limit.events + 1, 0
            if limit.events >= IMMEDIATE_EVENTS:
                delays = limit.events - IMMEDIATE_EVENTS + 1
                limit.allowed_s = now_s + compute_backoff(delays, INTERVAL_FIRST_S, INTERVAL_MAX_S)
        if now_s >= limit.crashed_s + QUIET_S:
            del self._limits[subject]


def _get_due_s(limit: _RateLimit) -> float:
    return min(limit.allowed_s, limit.crashed_s + QUIET_S)
