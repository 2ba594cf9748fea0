"""Select the tasks of deployed services."""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from cloudless.client.operations.tasks.queries import TERMINAL_STATES, list_tasks
from cloudless.client.progress import warn
from cloudless.client.transport.sync_client import Client
from cloudless.core.compose.plan.project_workloads import AnyWorkload, get_service_name
from cloudless.errors import NotFound
from cloudless.rpc.v1.workload_pb2 import Task


class ServiceTask(NamedTuple):
    service: str
    task: Task

    @property
    def id(self) -> str:
        return self.task.desired.id

    @property
    def number(self) -> int:
        """Return the replica number, which starts at 1 as in Docker Compose."""
        return self.task.desired.slot + 1


def list_active_tasks(client: Client, workloads: Iterable[AnyWorkload]) -> list[ServiceTask]:
    """Return the tasks that have not terminated, sorted by service and replica. The workloads share a namespace."""
    by_uid = {workload.record.uid: workload for workload in workloads}
    tasks = list_tasks(client, next(iter(by_uid.values())).record.namespace) if by_uid else ()
    selected = (
        ServiceTask(get_service_name(by_uid[task.desired.workload_uid]), task)
        for task in tasks
        if task.desired.workload_uid in by_uid and task.state not in TERMINAL_STATES
    )
    return sorted(selected, key=lambda entry: (entry.service, entry.number))


def select_running(tasks: Iterable[ServiceTask]) -> list[ServiceTask]:
    """Return the running tasks, and warn about each task that may be running on an unavailable node."""
    tasks = list(tasks)
    for entry in tasks:
        if entry.task.state == "UNKNOWN":
            warn(f"skipped container {entry.id} because node {entry.task.desired.node_id} or its Docker is unavailable")
    return [entry for entry in tasks if entry.task.state == "RUNNING"]


def get_running_replicas(client: Client, workload: AnyWorkload, number: int | None = None) -> list[ServiceTask]:
    """Return the running tasks of a service, or only those of replica `number`. Raises NotFound if there is none."""
    tasks = select_running(entry for entry in list_active_tasks(client, [workload]) if number in (None, entry.number))
    if not tasks:
        replica = "" if number is None else f" with index {number}"
        raise NotFound(
            f"service {get_service_name(workload)} has no running container{replica}",
            hint="run `cloudless compose ps --all` to see the state of the services",
        )
    return [entry for entry in tasks if not entry.task.desired.run] or tasks
