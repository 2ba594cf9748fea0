"""Delay the scheduling of a release until the protected volumes of its namespace have undo snapshots."""

from __future__ import annotations

from collections.abc import Sequence

from cloudless.core.model import VolumeRecord
from cloudless.core.orchestration import WorkloadPlan
from cloudless.core.orchestration.start_order.conditions import needs_snapshot
from cloudless.core.standbys.pending_releases import is_rollout_pending, list_waiting_releases
from cloudless.core.state import View

POLL_PERIOD_S = 0.1
DELAY_MAX_S = 45.0
"""A release that does not require a snapshot starts after this time, even if no result has been reported."""

Ref = tuple[str, str]


class ReleaseGate:
    """Used only by the scheduler, so that dry runs and what-if reports show the plan that follows the delay."""

    def __init__(self) -> None:
        self._waits: dict[str, tuple[frozenset[str], float]] = {}

    def plan_delays(self, view: View, refs: Sequence[Ref], now_s: float) -> dict[Ref, WorkloadPlan]:
        """Return an empty plan for each workload that must wait, including jobs that a release only restarts."""
        records = (entry.record for entry in view.entries_of(VolumeRecord).values())
        namespaces = {record.namespace for record in records if record.protection}
        self._waits = {namespace: wait for namespace, wait in self._waits.items() if namespace in namespaces}
        if not namespaces:
            return {}
        candidates = (ref for ref in refs if ref[0] in namespaces and ref in view.workloads)
        pending = [ref for ref in candidates if is_rollout_pending(view, view.workloads[ref].record)]
        closed = {namespace for namespace in {ref[0] for ref in pending} if self._is_closed(view, namespace, now_s)}
        return {
            ref: WorkloadPlan(*ref, next_deadline_s=POLL_PERIOD_S)
            for ref in pending
            if ref[0] in closed
            or (needs_snapshot(view, view.workloads[ref].record) and list_waiting_releases(view, ref[0]))
        }

    def _is_closed(self, view: View, namespace: str, now_s: float) -> bool:
        release_ids = list_waiting_releases(view, namespace)
        if namespace not in self._waits or not release_ids <= self._waits[namespace][0]:
            self._waits[namespace] = (release_ids, now_s)
        return bool(release_ids) and now_s < self._waits[namespace][1] + DELAY_MAX_S
