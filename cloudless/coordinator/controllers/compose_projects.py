"""Start the pending services of Compose projects, store the status of their releases, and roll back failed releases."""

from __future__ import annotations

import asyncio

from cloudless.coordinator.controllers.controller import wait_for_event
from cloudless.coordinator.state.cluster_state_replica import Replica
from cloudless.coordinator.state.group_commit import Committer
from cloudless.coordinator.state.release_transactions import build_rollback
from cloudless.coordinator.state.transaction_commit import commit_changes
from cloudless.core.compose.releases.auto_rollback.planner import enter_state, plan_auto_rollback
from cloudless.core.compose.releases.restore_points.selection import record_start
from cloudless.core.compose.releases.startup import plan_pending_start
from cloudless.core.compose.releases.status import evaluate_release, plan_status_update
from cloudless.core.compose_labels import PENDING_START_ANNOTATION
from cloudless.core.keys import Kind
from cloudless.core.model import AutoRollbackState, ComposeProjectRecord, Record, ReleaseStatus, WorkloadRecord
from cloudless.core.plan import Change, merge_changes
from cloudless.core.state import Applied, Workload
from cloudless.core.state.releases import list_projects
from cloudless.core.state.restore_points import find_active_rollback
from cloudless.errors import UserError
from cloudless.ports import Clock, IdGenerator

ACTIVE_PERIOD_S = 1.0
"""The polling interval during a deployment. Readiness depends on timers, so state changes alone are not enough."""
ACTIVE_DURATION_S = 300.0
"""How long a deployment is polled at that interval. A stopped or failed service can block it indefinitely."""
IDLE_PERIOD_S = 10.0
"""The polling interval for failed releases, and for deployments that have exceeded `ACTIVE_DURATION_S`."""


class ComposeProjectController:
    def __init__(self, replica: Replica, clock: Clock, ids: IdGenerator) -> None:
        self._ids = ids
        self._is_monitoring = False
        self._replica = replica
        self._clock = clock
        self._changed = asyncio.Event()

    async def run(self, term: int, committer: Committer) -> None:
        stop_listening = self._replica.listen(self._on_applied)
        changed_at_s = self._clock.monotonic_s()
        try:
            while True:
                if self._changed.is_set():
                    changed_at_s = self._clock.monotonic_s()
                self._changed.clear()
                pending, projects = self._list_pending(), self._list_unsettled()
                self._is_monitoring = any(project.releases[-1].is_monitored for project in projects)
                await commit_changes(committer, self._replica, self._plan(pending, projects))
                is_deploying = any(project.releases[-1].status is ReleaseStatus.DEPLOYING for project in projects)
                is_active = (pending or is_deploying) and self._clock.monotonic_s() - changed_at_s < ACTIVE_DURATION_S
                period_s = (
                    ACTIVE_PERIOD_S
                    if is_active or self._is_monitoring
                    else IDLE_PERIOD_S
                    if pending or projects
                    else None
                )
                await wait_for_event(self._changed, period_s)
        finally:
            stop_listening()

    def _list_pending(self) -> list[Workload]:
        workloads = self._replica.machine.workloads.values()
        return [workload for workload in workloads if _is_pending(workload.record)]

    def _list_unsettled(self) -> list[ComposeProjectRecord]:
        unsettled = (ReleaseStatus.DEPLOYING, ReleaseStatus.FAILED)
        newest = ((project, project.releases[-1]) for project in list_projects(self._replica.machine))
        return [project for project, release in newest if release.status in unsettled or release.is_monitored]

    def _plan(self, pending: list[Workload], projects: list[ComposeProjectRecord]) -> list[Change]:
        if not pending and not projects:
            return []
        view, now_ms = self._replica.machine, self._clock.wall_ms()
        starts = (plan_pending_start(view, workload, now_ms) for workload in pending)
        statuses = (self._plan_release(project, now_ms) for project in projects)
        return [change for change in (*starts, *statuses) if change is not None]

    def _plan_release(self, project: ComposeProjectRecord, now_ms: int) -> Change | None:
        view, namespace, newest = self._replica.machine, project.namespace, project.releases[-1]
        if find_active_rollback(project):
            return None
        if not newest.is_monitored:
            evaluated = evaluate_release(view, namespace, newest, now_ms)
            has_failed = evaluated.status is ReleaseStatus.FAILED
            return plan_status_update(
                view, project, record_start(view, namespace, evaluated) if has_failed else evaluated
            )
        decision = plan_auto_rollback(view, project, now_ms, self._ids.new)
        if decision.plan is None:
            return decision.data_rollback or plan_status_update(view, project, decision.summary)
        try:
            change = build_rollback(None, view, namespace, decision.plan, lambda other: other == namespace)
        except UserError as error:
            blocked = enter_state(decision.summary, AutoRollbackState.BLOCKED, [error.message])
            return plan_status_update(view, project, blocked)
        return merge_changes(change, Change(preconditions=decision.preconditions))

    def _on_applied(self, applied: Applied) -> None:
        # `compose up` waits for the decision about its release, which must therefore follow the last rollout promptly.
        if (
            Kind.PROJECT in applied.kinds
            or (self._is_monitoring and Kind.ROLLOUT in applied.kinds)
            or (
                Kind.WORKLOAD in applied.kinds
                and any(_is_pending(transition.after) for transition in applied.transitions)
            )
        ):
            self._changed.set()


def _is_pending(record: Record | None) -> bool:
    return isinstance(record, WorkloadRecord) and PENDING_START_ANNOTATION in record.annotations
