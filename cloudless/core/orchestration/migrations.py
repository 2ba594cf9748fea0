"""Find the work during which no deadline may expire: migrations, restore points and rollbacks of data.

Agents decide whether a task is making progress (`core.tasks.migration_progress`), so no clocks are compared. The last
report of a task stays valid while its node is unreachable, until the task is lost.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from cloudless.core.model import PointState, StartCondition, TaskProgress, TaskState, WorkloadRecord
from cloudless.core.orchestration.node_downtime import REMOVED_S, node_downtime_s
from cloudless.core.orchestration.task_inventory import Occupant, tasks_of
from cloudless.core.state.cluster_view import Task, View
from cloudless.core.state.releases import find_project, find_release, get_release_revision, is_compose_service


def is_awaited_job(view: View, record: WorkloadRecord) -> bool:
    """Return whether a Compose service must complete before others start, which is usual for a migration."""
    if not is_compose_service(record) or record.spec.schedule:
        return False
    dependencies = (dependency for other in _list_related(view, record) for dependency in other.spec.after)
    return any(entry.workload == record.name and entry.condition is StartCondition.COMPLETED for entry in dependencies)


def get_progress(task: Task) -> TaskProgress:
    observed = task.observed
    is_running = observed is not None and observed.state is TaskState.RUNNING and task.wanted
    return observed.progress if observed is not None and is_running else TaskProgress.NONE


def list_own_migrations(view: View, record: WorkloadRecord) -> list[Task]:
    """Return the workload's steps and new tasks that are making progress."""
    return [
        task
        for task in tasks_of(view, record.namespace, record.name)
        if get_progress(task).is_working
        and (task.desired.run or _is_new(view, record, task))
        and node_downtime_s(view, task.desired.node_id, {}) != REMOVED_S
    ]


def _is_new(view: View, record: WorkloadRecord, task: Task) -> bool:
    """A service that works but never passes its health check must not delay the later releases of other services."""
    if task.desired.task_generation != record.task_generation:
        return False
    project = find_project(view, record.namespace) if is_compose_service(record) else None
    if project is None:
        return True
    newest = project.releases[-1]
    is_changed = newest.auto_rollback is not None and record.name in newest.auto_rollback.workloads
    return is_changed or task.desired_create_revision > get_release_revision(view, record.namespace, newest.number)


def find_migration(view: View, record: WorkloadRecord) -> Task | None:
    """Return a task that is making progress, and that the workload may be waiting for.

    Any service of a Compose project counts, because a service can need a new schema without declaring a dependency.
    """
    related = (record, *_list_related(view, record))
    return next((task for other in related for task in list_own_migrations(view, other)), None)


def _list_related(view: View, record: WorkloadRecord) -> Iterator[WorkloadRecord]:
    names = [dependency.workload for dependency in record.spec.after]
    project = find_project(view, record.namespace) if is_compose_service(record) else None
    if project and (release := find_release(view, record.namespace, project.releases[-1].number)):
        names += [service.name for service in release.services]
    seen = {record.name}
    for name in names:
        if name not in seen and (workload := view.workloads.get((record.namespace, name))):
            seen.add(name)
            names.extend(dependency.workload for dependency in workload.record.spec.after)
            yield workload.record


def describe_migration(task: Task) -> str:
    desired = task.desired
    subject = (
        f"pre-deploy step {desired.step} of {desired.workload}"
        if desired.step
        else f"the new task of {desired.workload}"
    )
    activity = "writing to its volume" if get_progress(task) is TaskProgress.VOLUME else "working in a database"
    return f"{subject} is {activity} and may be migrating data"


def describe_data_operation(view: View, record: WorkloadRecord) -> str:
    """Describe the operation on the data of the workload's project that delays its tasks, or return ""."""
    project = find_project(view, record.namespace) if is_compose_service(record) else None
    if project is None:
        return ""
    if project.data_rollback is not None and project.data_rollback.is_active:
        return "the data is being restored"
    point = project.releases[-1].restore_point
    is_pending = point is not None and point.state in (PointState.PENDING, PointState.REFRESHING)
    return "the restore point is being taken" if is_pending else ""


def find_data_operation_end_ms(view: View, record: WorkloadRecord, now_ms: int) -> int:
    """Return the time until which such an operation has lasted. This is `now_ms` while it lasts, or 0 without one."""
    if describe_data_operation(view, record):
        return now_ms
    project = find_project(view, record.namespace) if is_compose_service(record) else None
    point = project.releases[-1].restore_point if project else None
    return point.captured_at_ms if point is not None and point.captured_at_ms <= now_ms else 0


def describe_ongoing_work(view: View, record: WorkloadRecord) -> str:
    """Describe the work for which a workload waits without a deadline, or return ""."""
    task = find_migration(view, record)
    return describe_migration(task) if task is not None else describe_data_operation(view, record)


def has_time_left(occupants: Iterable[Occupant]) -> bool:
    """Return whether a new task is working, has not been measured, or is within the time that its settings grant."""
    new = (occupant for occupant in occupants if not (occupant.outdated or occupant.lost or occupant.available))
    return any(_has_time_left(occupant) for occupant in new)


def _has_time_left(occupant: Occupant) -> bool:
    progress = get_progress(occupant.task)
    if progress is TaskProgress.FINISHED:  # It only has to stay ready for `min_ready_s`.
        return occupant.available_in_s is not None
    return progress.is_working or (progress is not TaskProgress.NONE and not occupant.unknown)
