"""Delay the scheduling of a release until its restore point and the undo snapshots of its namespace exist."""

from __future__ import annotations

from collections.abc import Sequence

from cloudless.core.compose.releases.restore_points.write_evidence import Refresh, check_refresh
from cloudless.core.model import PointState, VolumeRecord
from cloudless.core.orchestration import WorkloadPlan
from cloudless.core.orchestration.start_order.conditions import needs_snapshot
from cloudless.core.standbys.pending_releases import is_rollout_pending, list_waiting_releases
from cloudless.core.state import View
from cloudless.core.state.releases import find_project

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
        records = [entry.record for entry in view.entries_of(VolumeRecord).values()]
        namespaces = {record.namespace for record in records}
        protected = {record.namespace for record in records if record.protection}
        self._waits = {namespace: wait for namespace, wait in self._waits.items() if namespace in namespaces}
        candidates = [ref for ref in refs if ref[0] in namespaces and ref in view.workloads]
        delayed: list[Ref] = []
        for namespace in sorted({ref[0] for ref in candidates}):
            own = [ref for ref in candidates if ref[0] == namespace]
            delayed += self._select_delayed(view, own, now_s, is_protected=namespace in protected)
        return {ref: WorkloadPlan(*ref, next_deadline_s=POLL_PERIOD_S) for ref in delayed}

    def _select_delayed(self, view: View, refs: list[Ref], now_s: float, *, is_protected: bool) -> list[Ref]:
        namespace = refs[0][0]
        project = find_project(view, namespace)
        point = project.releases[-1].restore_point if project is not None else None
        if project is not None and point is not None and point.state is not PointState.FAILED:
            number = project.releases[-1].number
            if point.state is PointState.REFRESHING:
                return refs
            if point.state is PointState.PENDING:
                if point.is_required or self._is_closed(namespace, frozenset({f"point {number}"}), now_s):
                    return [ref for ref in refs if ref[1] in point.workloads or _is_pending(view, ref)]
                return []
            refresh = check_refresh(view, project)
            if refresh is not Refresh.NO:
                is_closed = self._is_closed(namespace, frozenset({f"refresh {number} {refresh.name}"}), now_s)
                return refs if is_closed else []
        pending = [ref for ref in refs if _is_pending(view, ref)] if is_protected else []
        release_ids = list_waiting_releases(view, namespace) if pending else frozenset()
        if pending and self._is_closed(namespace, release_ids, now_s):
            return pending
        return [ref for ref in pending if release_ids and needs_snapshot(view, view.workloads[ref].record)]

    def _is_closed(self, namespace: str, release_ids: frozenset[str], now_s: float) -> bool:
        if namespace not in self._waits or not release_ids <= self._waits[namespace][0]:
            self._waits[namespace] = (release_ids, now_s)
        return bool(release_ids) and now_s < self._waits[namespace][1] + DELAY_MAX_S


def _is_pending(view: View, ref: Ref) -> bool:
    return is_rollout_pending(view, view.workloads[ref].record)
