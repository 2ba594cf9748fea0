"""Determine whether one service of a release is ready, has failed or is still starting."""

from __future__ import annotations

from dataclasses import dataclass

from cloudless.core.compose.releases.services import get_service_name, list_awaited_jobs, list_services, map_released
from cloudless.core.model import RestartCondition, RolloutPhase, RolloutRecord, TaskProgress, TaskState, WorkloadRecord
from cloudless.core.orchestration.migrations import find_migration, get_progress, list_own_migrations
from cloudless.core.orchestration.prefetch.prefetch_status import list_prefetch_failures
from cloudless.core.orchestration.restart_backoff import describe_exit, has_failed_to_start
from cloudless.core.orchestration.revisions import find_rollout, is_rollout_complete
from cloudless.core.orchestration.runs.status import find_pre_deploy_error
from cloudless.core.orchestration.start_order.conditions import find_snapshot_error
from cloudless.core.orchestration.status_summary import WorkloadState, summarize_workload
from cloudless.core.orchestration.task_inventory import Occupant, TaskInventory, build_task_inventory, tasks_of
from cloudless.core.state.cluster_view import Task, View
from cloudless.core.tasks.task_template import same_task_template

CRASHES_MIN = 2
"""The number of consecutive crashes of a task that marks a release as failed."""
DEADLINE_MISSED = "did not become ready before its progress deadline"


@dataclass(frozen=True, slots=True)
class Failure:
    """Why a service has failed. `summary` follows the service's name. `retrying` is the task that may still recover."""

    summary: str
    detail: str = ""
    retrying: Task | None = None


@dataclass(frozen=True, slots=True)
class ServiceState:
    """A deployed service. `released` is its record in the release, and `is_awaited` means that it must complete."""

    view: View
    record: WorkloadRecord
    released: WorkloadRecord
    inventory: TaskInventory
    is_awaited: bool

    @property
    def service(self) -> str:
        return get_service_name(self.record)

    @property
    def tasks(self) -> tuple[Task, ...]:
        return tasks_of(self.view, self.record.namespace, self.record.name)

    @property
    def occupants(self) -> list[Occupant]:
        return [occupant for slot in self.inventory.slots.values() for occupant in slot.occupants]

    @property
    def new_occupants(self) -> list[Occupant]:
        return [occupant for occupant in self.occupants if not occupant.outdated]

    @property
    def migrations(self) -> list[Task]:
        """The steps and new tasks that are making progress."""
        return list_own_migrations(self.view, self.record)

    @property
    def rollout(self) -> RolloutRecord | None:
        """The status of the newest rollout, once the leader has recorded it."""
        stored = find_rollout(self.view, self.record)
        return stored.record if stored and stored.record.rollout == self.record.rollout_generation else None

    @property
    def is_job(self) -> bool:
        """Whether the service is expected to exit, because others wait for that or because its previous task did."""
        spec = self.record.spec
        if self.is_awaited or spec.service.routes or spec.restart_policy.condition is RestartCondition.ALWAYS:
            return self.is_awaited
        earlier = (task for task in self.tasks if task.desired.task_generation != self.record.task_generation)
        # The tasks of releases that failed or were interrupted before the job started say nothing about the service.
        started = (task for task in earlier if task.observed and task.observed.started_at_ms and not task.desired.run)
        candidates = (task for task in started if task.state is not TaskState.FAILED)
        previous = max(candidates, key=lambda task: task.desired_create_revision, default=None)
        return previous is not None and previous.wanted and previous.state is TaskState.COMPLETED

    @property
    def is_undone(self) -> bool:
        """Whether this workload alone was rolled back since the release."""
        return bool(self.record.rollback_of) and not same_task_template(self.record.spec, self.released.spec)

    def is_ready(self) -> bool:
        """Return whether all replicas are available or have finished. Check `find_failure` first."""
        if self.record.rollout_generation and not is_rollout_complete(self.view, self.record):
            return False
        summary = summarize_workload(self.view, self.record.namespace, self.record.name)
        if self.is_awaited and summary.desired:
            return summary.state is WorkloadState.COMPLETED
        return sum(slot.updated for slot in self.inventory.slots.values()) >= summary.desired

    def find_failure(self) -> Failure | None:
        if self.is_undone:
            return Failure("was rolled back")
        if error := find_snapshot_error(self.view, self.record):
            return Failure("was not started", error)
        if error := find_pre_deploy_error(self.view, self.record):
            return Failure("has a failed pre-deploy step", error)
        if failure := self._find_exit():
            return failure
        if (failure := self._find_failing_task()) and not find_migration(self.view, self.record):
            return failure
        if errors := list_prefetch_failures(self.view, self.inventory):
            return Failure("cannot fetch its new image", errors[0])
        if self.rollout is not None and self.rollout.phase is RolloutPhase.FAILED:
            has_recovered = self.record.spec.rollout.rollback_release and self._is_rolled_out()
            return None if has_recovered or self.migrations else Failure(DEADLINE_MISSED, self.rollout.reason)
        return None

    def _is_rolled_out(self) -> bool:
        """Return whether all replicas are available, which the rollout's status reflects only after a short delay."""
        return sum(slot.updated for slot in self.inventory.slots.values()) >= max(
            self.record.spec.replicas, len(self.inventory.slots)
        )

    def _find_exit(self) -> Failure | None:
        spec = self.record.spec
        for slot in self.inventory.slots.values():
            done, last = slot.outcome.done, slot.outcome.last
            if done is not None and done.state is not TaskState.COMPLETED:
                return Failure("failed and will not be restarted", describe_exit(done))
            if not spec.rollout.rollback_release or last is None:
                continue
            if done is not None and spec.service.routes:
                return Failure("has exited and no longer serves its route", describe_exit(done))
            if slot.outcome.consecutive_exits >= CRASHES_MIN and not any(
                o.running and not o.outdated for o in slot.occupants
            ):
                return Failure("cannot start" if has_failed_to_start(last) else "keeps failing", describe_exit(last))
        return None

    def _find_failing_task(self) -> Failure | None:
        for task in (occupant.task for occupant in self.new_occupants if not occupant.available):
            if get_progress(task) is TaskProgress.MEASURING or _has_just_migrated(task):
                continue
            if self.record.spec.rollout.rollback_release and task.observed and task.observed.readiness_failure:
                return Failure("is not ready", task.observed.readiness_failure, task)
            if task.crashes >= CRASHES_MIN:
                summary = "cannot start" if has_failed_to_start(task) else "keeps crashing"
                return Failure(summary, describe_exit(task).partition(";")[0], task)  # omit the next restart
        return None


def _has_just_migrated(task: Task) -> bool:
    """Crashes before a migration, as while its database was starting, do not fail the task that has completed it."""
    return get_progress(task) is TaskProgress.FINISHED and task.observed is not None and task.observed.ready


def observe_services(view: View, namespace: str, number: int, now_ms: int) -> dict[str, ServiceState]:
    """Return the deployed services of release `number` by workload name."""
    deployed = list_services(view, namespace)
    released = map_released(view, namespace, number) or deployed
    jobs = list_awaited_jobs(deployed.values())
    return {
        name: ServiceState(
            view,
            record,
            released[name],
            build_task_inventory(view, view.workloads[namespace, name], now_ms, {}),
            is_awaited=name in jobs,
        )
        for name, record in deployed.items()
        if name in released
    }
