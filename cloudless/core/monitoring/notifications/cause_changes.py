"""Detect an outage that returns with a different cause before the all-clear of its incident has been sent."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field

from cloudless.core.monitoring.cluster_problem import CRITICAL, ClusterProblem


@dataclass(slots=True)
class CauseHistory:
    """The causes of one incident. An uninterrupted outage can pass through several causes without a further message."""

    has_new_cause: bool = False
    _known: set[tuple[str, str]] = field(default_factory=set)
    _notified_at_ms: int = 0
    _was_interrupted: bool = False

    def update(self, problems: Iterable[ClusterProblem], notified_at_ms: int) -> None:
        causes = {(problem.kind, problem.reason) for problem in problems if problem.severity == CRITICAL}
        if notified_at_ms != self._notified_at_ms:
            self._notified_at_ms, self._was_interrupted = notified_at_ms, False
        if self._known and not causes:
            self._was_interrupted = True
        if not self._was_interrupted:
            self._known |= causes
        self.has_new_cause = bool(causes) and causes.isdisjoint(self._known)
