"""Decide what one destination must receive, by comparing the current problems with its delivery state.

Delays are measured with the monotonic clock and are not stored. Every coordinator measures them, so they continue
after a leader change.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace

from cloudless.core.cluster_problem import SEVERITIES, WARNING, ClusterProblem
from cloudless.core.model import NotificationStatus, NotifiedProblem
from cloudless.core.notifications.grouping import (
    ProblemGroup,
    group_by_cause,
    is_outage,
    key_of,
    list_namespaces,
    may_result_from,
    outage_key_of,
)
from cloudless.core.notifications.messages import Report, shorten

DELAY_S = 60.0
OUTAGE_DELAY_S = 300.0
"""The delay for a problem that may result from the outage of a node, or from the recovery after that outage."""
RECURRENCE_MS = 3_600_000
"""A problem that was sent as part of an outage counts as a new problem if it starts again after this time."""
BATCH_WINDOW_S = 30.0
"""A message also includes the problems that would be due within this time."""
CLEAR_DELAY_S = 60.0
REMINDER_MS = 12 * 3_600_000
WARNING_REMINDER_MS = 7 * 24 * 3_600_000
REMINDER_WINDOW_MS = 3_600_000
EVENTS_PER_MESSAGE = 20
NAMESPACED_PROBLEMS_MAX = 500
"""Bounds the size of the delivery state. Problems of nodes and of the cluster are sent regardless of this limit."""


@dataclass(slots=True)
class _Timer:
    """The total time for which a problem has existed. Short gaps do not reset it, so a flapping problem is sent."""

    last_seen_s: float
    total_s: float = 0.0


class NotificationPlanner:
    """Plans the notifications of one destination. Call `update` periodically, and before each call of `plan`."""

    def __init__(self) -> None:
        self._now_s = 0.0
        self._status = NotificationStatus()
        self._notified: dict[str, NotifiedProblem] = {}
        self._groups: dict[str, ProblemGroup] = {}
        self._unsent: dict[str, ProblemGroup] = {}
        self._timers: dict[str, _Timer] = {}
        self._last_active_s: dict[str, float] = {}

    def update(self, status: NotificationStatus, problems: Sequence[ClusterProblem], now_s: float) -> None:
        self._status, self._notified = status, {notified.key: notified for notified in status.problems}
        self._groups = group_by_cause(problems)
        for notified in status.problems:
            if notified.key in self._groups:
                self._merge_included(notified)
        self._update_timers({key: group for key, group in self._groups.items() if self._is_unsent(group.root)}, now_s)
        present = {key_of(problem) for problem in problems}
        self._last_active_s = {
            key: now_s if self._is_active(notified, present) else self._last_active_s.get(key, now_s)
            for key, notified in self._notified.items()
        }

    def plan(self, now_ms: int, *, is_leader: bool) -> tuple[Report, NotificationStatus]:
        """Return the report to send, which may be empty, and the delivery state after it has been sent.

        Only the leader sends all-clears and events, because the state of another coordinator may be outdated.
        """
        new, reminders = self._select_new(), self._select_reminders(now_ms)
        cleared = [key for key, at_s in self._last_active_s.items() if self._now_s - at_s >= CLEAR_DELAY_S]
        resolved = {key: self._notified[key] for key in cleared} if is_leader else {}
        # An outage can replace volumes. Their events wait for the message about the outage.
        awaits_outage = not new and any(map(is_outage, self._unsent))
        events = self._status.pending_events[:EVENTS_PER_MESSAGE] if is_leader and not awaits_outage else ()
        notified = {key: problem for key, problem in self._notified.items() if key not in resolved}
        notified |= {key: replace(notified[key], notified_at_ms=now_ms) for key in reminders}
        notified |= {key: _to_notified(group, now_ms) for key, group in new.items()}
        report = Report(
            new=tuple(new.values()),
            reminders=tuple(self._groups[key] for key in reminders if key not in new),
            resolved=tuple(resolved.values()),
            events=events,
            failing_since_ms=self._status.failing_since_ms if is_leader else 0,
        )
        pending_events = self._status.pending_events[len(events) :]
        return report, replace(self._status, problems=tuple(notified.values()), pending_events=pending_events)

    def _merge_included(self, outage: NotifiedProblem) -> None:
        for key in outage.included:
            if key in self._groups and self._groups[key].root.since_ms < outage.notified_at_ms + RECURRENCE_MS:
                self._groups[outage.key].related.append(self._groups.pop(key).root)

    def _update_timers(self, unsent: dict[str, ProblemGroup], now_s: float) -> None:
        for key in unsent:
            timer = self._timers.setdefault(key, _Timer(now_s))
            if key in self._unsent:
                timer.total_s += now_s - timer.last_seen_s
            timer.last_seen_s = now_s
        self._timers = {key: timer for key, timer in self._timers.items() if now_s - timer.last_seen_s < CLEAR_DELAY_S}
        self._unsent, self._now_s = unsent, now_s

    def _is_unsent(self, problem: ClusterProblem) -> bool:
        notified = self._notified.get(key_of(problem))
        return notified is None or notified.severity in SEVERITIES[SEVERITIES.index(problem.severity) + 1 :]

    def _is_active(self, notified: NotifiedProblem, present: set[str]) -> bool:
        """Return whether an all-clear would be premature. The other problems of an offline node are unknown."""
        if notified.key in present or outage_key_of(notified.key) in present:
            return True
        return is_outage(notified.key) and any(may_result_from(group.root, notified) for group in self._unsent.values())

    def _select_new(self) -> dict[str, ProblemGroup]:
        outages = [notified for key, notified in self._notified.items() if is_outage(key)]
        outages += [_to_notified(group, 0) for key, group in self._unsent.items() if is_outage(key)]
        remaining_s, capacity = {}, NAMESPACED_PROBLEMS_MAX - len(self._notified)
        for key, group in self._unsent.items():
            if "/" in group.root.subject and (capacity := capacity - 1) < 0:
                continue
            delay_s = OUTAGE_DELAY_S if any(may_result_from(group.root, outage) for outage in outages) else DELAY_S
            remaining_s[key] = delay_s - self._timers[key].total_s
        if all(seconds > 0 for seconds in remaining_s.values()):
            return {}
        due = [key for key, seconds in remaining_s.items() if seconds <= BATCH_WINDOW_S]
        waiting = [self._unsent[key].root for key, seconds in remaining_s.items() if seconds > BATCH_WINDOW_S]
        return {key: _include_in_outage(self._unsent[key], waiting) for key in due}

    def _select_reminders(self, now_ms: int) -> list[str]:
        remaining_ms = {
            # The absolute value prevents a timestamp from a wrong clock from suppressing reminders.
            key: (WARNING_REMINDER_MS if group.root.severity == WARNING else REMINDER_MS)
            - abs(now_ms - self._notified[key].notified_at_ms)
            for key, group in self._groups.items()
            if key in self._notified
        }
        if all(time_ms > 0 for time_ms in remaining_ms.values()):
            return []
        return [key for key, time_ms in remaining_ms.items() if time_ms <= REMINDER_WINDOW_MS]


def _include_in_outage(group: ProblemGroup, waiting: Sequence[ClusterProblem]) -> ProblemGroup:
    if not is_outage(key_of(group.root)):
        return group
    outage = _to_notified(group, 0)
    return ProblemGroup(group.root, [*group.related, *(other for other in waiting if may_result_from(other, outage))])


def _to_notified(group: ProblemGroup, now_ms: int) -> NotifiedProblem:
    key, root = key_of(group.root), group.root
    notified = NotifiedProblem(key=key, summary=shorten(root.message), severity=root.severity, notified_at_ms=now_ms)
    if not is_outage(key):
        return notified
    included = tuple(key_of(problem) for problem in group.related if not problem.causes)
    return replace(notified, namespaces=tuple(sorted(list_namespaces(group))), included=included)
