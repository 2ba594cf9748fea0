"""Trace leader failovers. Each trace shows how long each phase of the failover took.

::

    loss detected ──► key deleted ──► elected ──► barrier passed ──► controllers running
             └ "depose" ┘   └ "elect" ┘   └ "barrier" ┘   └ "start controllers" ┘

Every coordinator records the timestamps, but only the new leader emits the trace. After a voluntary handover there is
no loss to detect, so the trace starts when the election key was deleted. The first leader of a cluster has no
predecessor and emits no trace.

These traces ignore the sampling ratio, because failovers are rare and operators often need to investigate them.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from cloudless.core.state import Candidate
from cloudless.observability import tracing


@dataclass(slots=True)
class _TermEndTimes:
    """Timestamps of the end of a leadership term, on the wall clock that traces use.

    A timestamp is None until its event has occurred.
    """

    term: int
    leader_id: str
    noticed_ns: int | None = None
    gone_ns: int | None = None


class FailoverTrace:
    """Collects the timestamps of a failover as observed by one coordinator.

    Nothing is recorded while tracing is disabled.
    """

    def __init__(self) -> None:
        self._leader: Candidate | None = None
        self._previous: _TermEndTimes | None = None
        self._steps: list[tuple[str, int]] = []

    def record_suspicion(self, leader: Candidate) -> None:
        """Record the time at which this coordinator lost its connection to the leader. Only the first loss in each term
        is recorded.
        """
        now_ns = tracing.now_ns()
        if now_ns is not None and (self._previous is None or self._previous.term != leader.term):
            self._previous = _TermEndTimes(leader.term, leader.record.coordinator_id, noticed_ns=now_ns)

    def observe_queue(self, queue: Sequence[Candidate]) -> None:
        """Detect a leader change by checking which candidate is first in the election queue. Record the time at which
        the previous leader left the queue.
        """
        first = queue[0] if queue else None
        if self._leader is not None and (first is None or first.term != self._leader.term):
            self._record_key_deleted(self._leader)
        self._leader = first

    def _record_key_deleted(self, leader: Candidate) -> None:
        now_ns = tracing.now_ns()
        if now_ns is None:
            return
        if self._previous is None or self._previous.term != leader.term:
            self._previous = _TermEndTimes(leader.term, leader.record.coordinator_id)
        self._previous.gone_ns = now_ns

    def record_phase(self, name: str) -> None:
        """Record that this coordinator has reached the given phase of a leader failover.

        The phases are "elected", "barrier" and "running".
        """
        now_ns = tracing.now_ns()
        if now_ns is None:
            return
        if name == "elected":
            self._steps.clear()
        self._steps.append((name, now_ns))

    def emit(self, term: int, own_id: str) -> None:
        """Emit the failover trace after the new leader has started its controllers.

        Nothing is emitted if there was no previous leader.
        """
        previous, steps = self._previous, dict(self._steps)
        self._previous = None
        self._steps.clear()
        if previous is None or previous.gone_ns is None or not {"elected", "barrier", "running"} <= steps.keys():
            return
        started_ns = previous.noticed_ns or previous.gone_ns
        root = tracing.span(
            "failover",
            {
                "cloudless.term": term,
                "cloudless.leader": own_id,
                "cloudless.term_before": previous.term,
                "cloudless.leader_before": previous.leader_id,
                "cloudless.lost": previous.noticed_ns is not None,
            },
            parent=tracing.NEW,
            start_ns=started_ns,
            always=True,
        )
        phases = (
            ("depose", started_ns, previous.gone_ns),
            ("elect", previous.gone_ns, steps["elected"]),
            ("barrier", steps["elected"], steps["barrier"]),
            ("start controllers", steps["barrier"], steps["running"]),
        )
        for name, start_ns, end_ns in phases:
            tracing.continue_trace(root.traceparent, name, start_ns=start_ns).end(max(start_ns, end_ns))
        root.end(max(started_ns, steps["running"]))
