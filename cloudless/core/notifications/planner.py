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
    FAILED_ATTEMPTS,
    ProblemGroup,
    group_by_cause,
    is_outage,
    is_workload_problem_in,
    key_of,
    list_disrupted_namespaces,
    list_namespaces,
    may_result_from,
    outage_key_of,
)
from cloudless.core.notifications.messages import Report, shorten

DELAY_S = 60.0
OUTAGE_DELAY_S = 300.0
"""The delay for a problem that may result from the outage of a node, or from the recovery after that outage."""
RECOVERY_DELAY_S = 900.0
"""How long a failed attempt waits for the all-clear of a node that has returned, so that it can be listed there."""
RECURRENCE_MS = 3_600_000
"""A problem that was sent as part of an outage counts as a new problem if it starts again after this time."""
BATCH_WINDOW_S = 30.0
"""A message also includes the problems that would be due within this time."""
CLEAR_DELAY_S = 60.0
CLEAR_DELAY_MAX_S = 120.0
"""An all-clear waits up to this long for the all-clears of other problems that have just ended."""
REMINDER_MS = 12 * 3_600_000
WARNING_REMINDER_MS = 7 * 24 * 3_600_000
REMINDER_WINDOW_MS = 3_600_000
EVENTS_PER_MESSAGE = 20
NAMESPACED_PROBLEMS_MAX = 500
"""Bounds the size of the delivery state. Problems of nodes and of the cluster are sent regardless of this limit."""
_OUTLASTING_KINDS = FAILED_ATTEMPTS | {"volume-failed-over"}
"""These problems remain after a node has recovered, so they do not delay its all-clear."""
_FAILOVER_RISKS = frozenset({"volume-failover-suspended", "volume-standby-broken", "volume-standby-lagging"})
"""These problems matter most while nodes are failing, so an outage does not delay them."""
FAILOVER_RISK_GAP_S = 300.0
"""The gap that resets the timer of such a problem. Each completed transfer hides a lag for up to the lag limit."""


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
            if is_outage(notified.key) and notified.key in self._groups:
                self._merge_consequences(notified)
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
        resolved = self._select_resolved() if is_leader else {}
        residual = self._select_residual(new) if any(map(is_outage, resolved)) else {}
        # An outage can replace volumes. Their events wait for the message about the outage.
        awaits_outage = not new and any(map(is_outage, self._unsent))
        events = self._status.pending_events[:EVENTS_PER_MESSAGE] if is_leader and not awaits_outage else ()
        notified = {key: problem for key, problem in self._notified.items() if key not in resolved}
        notified |= {key: replace(notified[key], notified_at_ms=now_ms, residual=False) for key in reminders}
        notified |= {key: replace(_to_notified(group, now_ms), residual=True) for key, group in residual.items()}
        notified |= {key: _to_notified(group, now_ms) for key, group in new.items()}
        report = Report(
            new=tuple(new.values()),
            reminders=tuple(self._groups[key] for key in reminders if key not in new),
            resolved=tuple(problem for problem in resolved.values() if not problem.residual),
            residual=tuple(residual.values()),
            events=events,
            failing_since_ms=self._status.failing_since_ms if is_leader else 0,
        )
        pending_events = self._status.pending_events[len(events) :]
        return report, replace(self._status, problems=tuple(notified.values()), pending_events=pending_events)

    def _merge_consequences(self, outage: NotifiedProblem) -> None:
        """Move the problems that a continuing outage probably causes into its group, whose reminders list them."""
        disrupted, included = list_disrupted_namespaces(self._groups[outage.key]), set(outage.included)
        for key, group in list(self._groups.items()):
            was_sent = key in included and group.root.since_ms < outage.notified_at_ms + RECURRENCE_MS
            if key != outage.key and (was_sent or is_workload_problem_in(group.root, disrupted)):
                self._groups[outage.key].related.append(self._groups.pop(key).root)

    def _update_timers(self, unsent: dict[str, ProblemGroup], now_s: float) -> None:
        for key in unsent:
            timer = self._timers.setdefault(key, _Timer(now_s))
            if key in self._unsent:
                timer.total_s += now_s - timer.last_seen_s
            timer.last_seen_s = now_s
        self._timers = {
            key: timer for key, timer in self._timers.items() if now_s - timer.last_seen_s < self._find_gap_s(key)
        }
        self._unsent, self._now_s = unsent, now_s

    def _find_gap_s(self, key: str) -> float:
        is_risk = key.partition("/")[0] in _FAILOVER_RISKS and key not in self._notified
        return FAILOVER_RISK_GAP_S if is_risk else CLEAR_DELAY_S

    def _is_unsent(self, problem: ClusterProblem) -> bool:
        notified = self._notified.get(key_of(problem))
        if notified is None or (notified.residual and notified.summary != shorten(problem.message)):
            return True
        return notified.severity in SEVERITIES[SEVERITIES.index(problem.severity) + 1 :]

    def _is_active(self, notified: NotifiedProblem, present: set[str]) -> bool:
        """Return whether an all-clear would be premature. The other problems of an offline node are unknown."""
        if notified.key in present or outage_key_of(notified.key) in present:
            return True
        ongoing = (group.root for group in self._unsent.values() if group.root.kind not in _OUTLASTING_KINDS)
        return is_outage(notified.key) and any(may_result_from(problem, notified) for problem in ongoing)

    def _select_resolved(self) -> dict[str, NotifiedProblem]:
        absent_s = {key: self._now_s - at_s for key, at_s in self._last_active_s.items() if at_s < self._now_s}
        if absent_s and min(absent_s.values()) < CLEAR_DELAY_S and max(absent_s.values()) < CLEAR_DELAY_MAX_S:
            return {}
        outages_first = sorted(absent_s, key=is_outage, reverse=True)  # the first problem becomes the title
        return {key: self._notified[key] for key in outages_first if absent_s[key] >= CLEAR_DELAY_S}

    def _select_residual(self, new: dict[str, ProblemGroup]) -> dict[str, ProblemGroup]:
        failed = [key for key, group in self._unsent.items() if group.root.kind in FAILED_ATTEMPTS and key not in new]
        capacity = max(0, NAMESPACED_PROBLEMS_MAX - len(self._notified) - len(new))
        return {key: self._unsent[key] for key in failed[:capacity]}

    def _select_delay_s(self, problem: ClusterProblem, outages: Sequence[NotifiedProblem]) -> float:
        if (problem.kind, problem.severity) == ("release-failed", WARNING):  # A rollback is final, so it cannot flap.
            return 0.0
        if problem.kind in _FAILOVER_RISKS:
            return DELAY_S
        if problem.kind in FAILED_ATTEMPTS and any(outage.key not in self._groups for outage in outages):
            return RECOVERY_DELAY_S
        return OUTAGE_DELAY_S if any(may_result_from(problem, outage) for outage in outages) else DELAY_S

    def _select_new(self) -> dict[str, ProblemGroup]:
        outages = [notified for key, notified in self._notified.items() if is_outage(key)]
        outages += [_to_notified(group, 0) for key, group in self._unsent.items() if is_outage(key)]
        remaining_s, capacity = {}, NAMESPACED_PROBLEMS_MAX - len(self._notified)
        for key, group in self._unsent.items():
            if "/" in group.root.subject and (capacity := capacity - 1) < 0:
                continue
            remaining_s[key] = self._select_delay_s(group.root, outages) - self._timers[key].total_s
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
