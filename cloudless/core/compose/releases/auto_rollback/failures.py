"""Find the failures for which a release is responsible.

A service that the release did not change counts only if a changed service is waiting for it. Otherwise, one broken
service would prevent every deployment of the others.

Many programs exit until their database is available. A task that is being retried has therefore failed only once it has
had a complete attempt after the migrations have finished and its dependencies have become available.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence

from cloudless.core.compose.releases.auto_rollback.data_safety import is_database, is_overdue
from cloudless.core.compose.releases.auto_rollback.mounted_files import find_slow_start
from cloudless.core.compose.releases.service_state import DEADLINE_MISSED, Failure, ServiceState
from cloudless.core.compose.releases.services import is_stopped, stays_stopped
from cloudless.core.model import TaskProgress, TaskState
from cloudless.core.orchestration.migrations import (
    find_data_operation_end_ms,
    find_migration,
    get_progress,
    has_time_left,
)
from cloudless.core.orchestration.runs.status import needs_pre_deploy
from cloudless.core.orchestration.start_order.conditions import check_dependencies, find_unmet_dependencies
from cloudless.core.orchestration.status_summary import explain_workload
from cloudless.core.orchestration.volumes.database_conflicts import find_second_server
from cloudless.core.state.cluster_view import Task

DATABASE_STARTUP_S = 60.0
"""How long a database without a health check may need until it accepts connections."""
LATE_ATTEMPT_MS = 300_000
"""How long a service may need to become ready after a migration that has outlasted its progress deadline."""


class FailureAnalysis:
    """The failures among the `changed` services, keyed by workload name in `failures`.

    `startup_ms` is the time that the services are expected to need for their start, or 0 if that is unknown.
    """

    def __init__(
        self, states: Mapping[str, ServiceState], changed: Sequence[str], startup_ms: int, now_ms: int
    ) -> None:
        self._startup_ms = startup_ms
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
        if failure := state.find_failure() or self._find_slow_start(state):
            return failure
        if conflict := find_second_server(view, view.workloads[record.namespace, record.name], state.inventory):
            return Failure("cannot start", conflict)
        is_running_job = state.is_job and any(occupant.running for occupant in state.new_occupants)
        if self._awaited[record.name]:
            is_stuck = self._awaits_stopped_service(state)
        else:
            is_stuck = not (is_running_job or needs_pre_deploy(view, record) or state.is_ready()) and self._is_overdue(
                state
            )
        if not is_stuck:
            return None
        explanation = explain_workload(view, record.namespace, record.name, self._now_ms)
        return Failure(DEADLINE_MISSED, "; ".join(explanation.hindrances))

    def _find_slow_start(self, state: ServiceState) -> Failure | None:
        is_comparable = self._startup_ms and state.record.name in self._changed and not is_database(state)
        if not is_comparable or has_time_left(state.occupants) or find_migration(state.view, state.record):
            return None
        return find_slow_start(state, self._startup_ms, self._now_ms)

    def _awaits_stopped_service(self, state: ServiceState) -> bool:
        """A rollout has no deadline while it waits, but the release must not stay undecided indefinitely."""
        records = (self._states[name].record for name in self._awaited[state.record.name])
        is_off = any(stays_stopped(record) or not (is_stopped(record) or record.spec.replicas) for record in records)
        deadline_ms = state.record.spec.rollout.progress_deadline_s * 1000
        since_ms = max(state.record.updated_at_ms, find_data_operation_end_ms(state.view, state.record, self._now_ms))
        return is_off and 0 < deadline_ms <= self._now_ms - since_ms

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
        times_ms += map(_find_startup_migration_ms, self._states.values())
        since_ms = max((time_ms for time_ms in times_ms if time_ms <= self._now_ms), default=self._now_ms)
        return is_overdue(state, since_ms, self._now_ms)

    def _is_final(self, name: str, failure: Failure) -> bool:
        state = self._states[name]
        if failure.retrying is None:
            return True
        others = [other for other in self._states.values() if not self._depends_on_suspect(other.record.name)]
        times_ms = [self._find_migrated_ms(other) for other in others if other.record.name in self._changed]
        if not self._is_overdue(state):
            times_ms += [self._find_usable_ms(other, state) for other in others]
        since_ms = max(times_ms, default=0)
        return self._has_failed_since(failure.retrying, since_ms, is_late=self._is_overdue(state))

    def _has_failed_since(self, task: Task, since_ms: float, *, is_late: bool) -> bool:
        observed, probe = task.observed, task.desired.spec.readiness_probe
        assert observed is not None, "a task that is being retried has a status report"
        if observed.readiness_failure:
            return self._now_ms >= since_ms + (probe.period_s * 1000 if probe else 0)
        has_exited = observed.state is TaskState.BACKOFF or (
            is_late and not observed.ready and self._now_ms >= since_ms + LATE_ATTEMPT_MS
        )
        return has_exited and not 0 < observed.started_at_ms < since_ms

    def _depends_on_suspect(self, name: str) -> bool:
        return name in self._suspected or any(map(self._depends_on_suspect, self._awaited.get(name, ())))

    def _find_migrated_ms(self, other: ServiceState) -> float:
        """Return the time at which a job, the pre-deploy steps or a migration at startup have finished."""
        view, record = other.view, other.record
        is_unfinished = other.is_job and (other.new_occupants or not other.is_ready())
        if record.spec.schedule:
            return 0
        if is_unfinished or needs_pre_deploy(view, record):
            return math.inf
        reports = (task.observed for task in other.tasks if other.is_job or task.desired.run)
        return max((_find_startup_migration_ms(other), *(report.finished_at_ms for report in reports if report)))

    def _find_usable_ms(self, other: ServiceState, client: ServiceState) -> float:
        """Return the time from which `other` cannot be the cause of a failure of `client`."""
        spec = other.record.spec
        if spec.schedule or other.is_job or other.find_failure():
            return 0
        is_server = is_database(other)
        if not is_server and all(dependency.workload != other.record.name for dependency in client.record.spec.after):
            return 0
        ready = [o.task.observed for o in other.occupants if o.task.observed and o.available_in_s is not None]
        if not ready:
            return 0 if other.is_ready() else math.inf
        startup_s = 0 if spec.readiness_probe else DATABASE_STARTUP_S if is_server else spec.rollout.min_ready_s
        ready_ms = min(max(report.started_at_ms, report.ready_since_ms) for report in ready)
        return ready_ms + startup_s * 1000 if ready_ms >= client.record.updated_at_ms else 0


def _find_startup_migration_ms(state: ServiceState) -> int:
    """Return the time at which a new task has become ready after a migration, or 0."""
    reports = (o.task.observed for o in state.new_occupants if get_progress(o.task) is TaskProgress.FINISHED)
    return max((report.ready_since_ms for report in reports if report), default=0)
