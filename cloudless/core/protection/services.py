"""Find the long-running services of a project, and determine whether they are ready."""

from __future__ import annotations

from cloudless.core.model import RestartCondition, TaskState, WorkloadMode, WorkloadRecord
from cloudless.core.orchestration.task_inventory import tasks_of
from cloudless.core.state.cluster_view import Task, View
from cloudless.core.volumes.inherited_protection import list_project_workloads


def list_services(view: View, namespace: str) -> list[WorkloadRecord]:
    """Return the workloads that should be running. Stopped, scheduled and completed workloads are omitted."""
    return [
        record
        for record in list_project_workloads(view, namespace)
        if record.spec.replicas or record.spec.mode is WorkloadMode.PER_NODE
        if not record.spec.schedule and not _has_completed(view, record)
    ]


def list_unready(view: View, namespace: str) -> list[str]:
    names = (record.name for record in list_services(view, namespace))
    return [name for name in names if not any(_is_ready(view, task) for task in tasks_of(view, namespace, name))]


def is_settled(view: View, namespace: str) -> bool:
    """Return whether all services are ready and up to date, and no run or one-off command is in progress."""
    generations = {record.name: record.task_generation for record in list_project_workloads(view, namespace)}
    return not list_unready(view, namespace) and all(
        _is_ready(view, task) and task.desired.task_generation == generations.get(name)
        for name in sorted(ref[1] for ref in view.workloads if ref[0] == namespace)
        for task in tasks_of(view, namespace, name)
        if task.active
    )


def _has_completed(view: View, record: WorkloadRecord) -> bool:
    if record.spec.restart_policy.condition is RestartCondition.ALWAYS:
        return False
    tasks = [task for task in tasks_of(view, record.namespace, record.name) if not task.desired.run]
    newest = max(tasks, key=lambda task: task.desired_create_revision, default=None)
    return newest is not None and newest.state is TaskState.COMPLETED and not any(task.active for task in tasks)


def _is_ready(view: View, task: Task) -> bool:
    node = view.nodes.get(task.desired.node_id)
    if not task.active or task.desired.run or node is None or not node.reachable:
        return False
    return task.observed is not None and task.state is TaskState.RUNNING and task.observed.ready
