"""Find the failures for which a release is responsible.

A service that the release did not change counts only if a changed service is waiting for it. Otherwise, one broken
service would prevent every deployment of the others.

Many programs exit until their database is available. A task that is being retried has therefore failed only once it has
had a complete attempt after the other changed services became available.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence

from cloudless.core.compose.releases.auto_rollback.data_safety import is_database, is_overdue
from cloudless.core.compose.releases.service_state import DEADLINE_MISSED, Failure, ServiceState
from cloudless.core.compose.releases.services import is_stopped
from cloudless.core.model import TaskState
from cloudless.core.orchestration.runs.status import needs_pre_deploy
from cloudless.core.orchestration.start_order.conditions import check_dependencies, find_unmet_dependencies
from cloudless.core.orchestration.status_summary import explain_workload
from cloudless.core.orchestration.volumes.database_conflicts import find_second_server
from cloudless.core.state.cluster_view import Task

DATABASE_STARTUP_S = 60.0
"""How long a database without a health check may need until it accepts connections."""


class FailureAnalysis:
    """The failures among the `changed` services, keyed by workload name in `failures`."""

    def __init__(self, states: Mapping[str, ServiceState], changed: Sequence[str], now_ms: int) -> None:
        self._states = states
        self._changed = changed
        self._now_ms = now_ms
        self._awaited: dict[str, list[str]] = {}
        names = list(changed)
        for name in names:
            self._awaited[name] = self._list_awaited(states[name])
            names.extend(other for other in self._awaited[name] if other not in names)
        self._suspected = {name: failure for name in names if (failure := self._find_failure(states[name]))}
        self.failures = {name: failure for name, failure in self._suspected.items() if self._is_final(name, failure)}

    def is_settled(self) -> bool:
        """Return whether every changed service is ready, has failed, or waits for a service that has failed."""
        return all(
            self._is_blocked(name) or (name not in self._suspected and self._is_ready(self._states[name]))
            for name in self._changed
        )

    def _is_ready(self, state: ServiceState) -> bool:
        return not is_stopped(state.record) and state.is_ready()

    def _is_blocked(self, name: str) -> bool:
        return name in self.failures or any(map(self._is_blocked, self._awaited[name]))

    def _list_awaited(self, state: ServiceState) -> list[str]:
        check = check_dependencies if is_stopped(state.record) else find_unmet_dependencies
        unmet = check(state.view, state.record, self._now_ms, {})
        return [dependency.workload for dependency in unmet if dependency.workload in self._states]

    def _find_failure(self, state: ServiceState) -> Failure | None:
        view, record = state.view, state.record
        if is_stopped(record):
            return None
        if failure := state.find_failure():
            return failure
        if conflict := find_second_server(view, view.workloads[record.namespace, record.name], state.inventory):
            return Failure("cannot start", conflict)
        is_running_job = state.is_job and any(occupant.running for occupant in state.new_occupants)
        if is_running_job or self._awaited[record.name] or needs_pre_deploy(view, record) or state.is_ready():
            return None
        if not self._is_overdue(state):
            return None
        explanation = explain_workload(view, record.namespace, record.name, self._now_ms)
        return Failure(DEADLINE_MISSED, "; ".join(explanation.hindrances))

    def _is_overdue(self, state: ServiceState) -> bool:
        """A new or scaled service has no rollout, so its deadline counts from the last event that it waited for."""
        related = (self._states.get(dependency.workload) for dependency in state.record.spec.after)
        reports = [task.observed for other in related if other for task in other.tasks if task.observed]
        reports += [task.observed for task in state.tasks if task.observed and task.ended]
        times_ms = [
            *(self._states[name].record.updated_at_ms for name in self._changed),
            *(task.desired.created_at_ms for task in state.tasks),
            *(max(report.started_at_ms, report.ready_since_ms, report.finished_at_ms) for report in reports),
        ]
        since_ms = max((time_ms for time_ms in times_ms if time_ms <= self._now_ms), default=self._now_ms)
        return is_overdue(state, since_ms, self._now_ms)

    def _is_final(self, name: str, failure: Failure) -> bool:
        state = self._states[name]
        if failure.retrying is None or self._is_overdue(state):
            return True
        others = (self._states[other] for other in self._changed if other not in self._suspected)
        since_ms = max((self._find_usable_ms(other, state) for other in others), default=0)
        return self._has_failed_since(failure.retrying, since_ms)

    def _has_failed_since(self, task: Task, since_ms: float) -> bool:
        observed, probe = task.observed, task.desired.spec.readiness_probe
        assert observed is not None, "a task that is being retried has a status report"
        if observed.readiness_failure:
            return self._now_ms >= since_ms + (probe.period_s * 1000 if probe else 0)
        return observed.state is TaskState.BACKOFF and not 0 < observed.started_at_ms < since_ms

    def _find_usable_ms(self, other: ServiceState, client: ServiceState) -> float:
        """Return the time from which `other` cannot be the cause of a failure of `client`."""
        spec = other.record.spec
        if self._awaited[other.record.name] or spec.schedule:
            return 0
        if other.is_job:
            finished_ms = (task.observed.finished_at_ms for task in other.tasks if task.observed)
            return math.inf if other.new_occupants else max(finished_ms, default=0)
        is_server = is_database(other)
        if not is_server and all(dependency.workload != other.record.name for dependency in client.record.spec.after):
            return 0
        ready = [o.task.observed for o in other.occupants if o.task.observed and o.available_in_s is not None]
        if not ready:
            return 0 if other.is_ready() else math.inf
        startup_s = 0 if spec.readiness_probe else DATABASE_STARTUP_S if is_server else spec.rollout.min_ready_s
        return min(max(report.started_at_ms, report.ready_since_ms) for report in ready) + startup_s * 1000
