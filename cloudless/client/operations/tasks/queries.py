"""List tasks, and find a task by its ID, by a prefix of its ID or by its workload."""

from __future__ import annotations

from typing import TYPE_CHECKING

from cloudless.client.transport.pagination import pages
from cloudless.client.transport.rpc_catalog import GET_NODE, GET_TASK, GET_WORKLOAD, LIST_TASKS, READ_TASK_USAGE
from cloudless.errors import CloudlessError, Conflict, NotFound
from cloudless.rpc.v1.workload_pb2 import GetTaskRequest, GetWorkloadRequest, ListTasksRequest, Task

if TYPE_CHECKING:
    from cloudless.client.transport.sync_client import Client
    from cloudless.rpc.v1.common_pb2 import ReadOptions
    from cloudless.rpc.v1.usage_pb2 import ReadTaskUsageResponse

TERMINAL_STATES = ("COMPLETED", "FAILED", "STOPPED")
SHOWN_MAX = 3


def list_tasks(
    client: Client,
    namespace: str = "",
    workload: str = "",
    *,
    node_id: str = "",
    include_terminated: bool = False,
    check_filters: bool = False,
    read: ReadOptions | None = None,
) -> list[Task]:
    """Return the matching tasks, sorted by namespace, workload, slot and creation time.

    With `check_filters`, a workload or node that does not exist raises NotFound instead of producing an empty list.
    """
    request = ListTasksRequest(
        read=read, namespace=namespace, workload=workload, node_id=node_id, all=include_terminated
    )
    tasks = [task for page in pages(client, LIST_TASKS, request) for task in page.tasks]
    if check_filters and not tasks:
        _require_filter_targets(client, request)
    return sorted(tasks, key=_build_sort_key)


def _build_sort_key(task: Task) -> tuple[str, str, int, int]:
    return task.desired.namespace, task.desired.workload, task.desired.slot, task.desired.created_at_ms


def _require_filter_targets(client: Client, request: ListTasksRequest) -> None:
    if request.workload:
        client.call(
            GET_WORKLOAD, GetWorkloadRequest(read=request.read, namespace=request.namespace, name=request.workload)
        )
    if request.node_id:
        from cloudless.rpc.v1.node_pb2 import GetNodeRequest

        client.call(GET_NODE, GetNodeRequest(read=request.read, node_id=request.node_id))


def get_task(client: Client, task_id: str, *, read: ReadOptions | None = None) -> Task:
    """Return the task with a complete ID. Raises NotFound."""
    return client.call(GET_TASK, GetTaskRequest(read=read, task_id=task_id)).task


def read_task_usage(
    client: Client, namespace: str = "", workload: str = "", *, read: ReadOptions | None = None
) -> ReadTaskUsageResponse:
    """Return the current resource usage of the running tasks, and the nodes that did not respond."""
    from cloudless.rpc.v1.usage_pb2 import ReadTaskUsageRequest

    return client.call(READ_TASK_USAGE, ReadTaskUsageRequest(read=read, namespace=namespace, workload=workload))


def find_running_task(client: Client, namespace: str, workload: str, slot: int | None = None) -> str:
    """Return the ID of the running task for a workload replica. `slot` is the replica index; if it is None, the lowest
    index is used. The task of a run is returned only if no replica is running.

    Raises NotFound.
    """
    tasks = [task for task in list_tasks(client, namespace, workload) if slot in (None, task.desired.slot)]
    running = [(task.desired.run, task.desired.slot, task.desired.id) for task in tasks if task.state == "RUNNING"]
    if running:
        return min(running)[-1]
    service = _find_started_service(client, namespace, workload)
    subject, noun = (f"service {service}", "container") if service else (f"workload {namespace}/{workload}", "task")
    message = f"{subject} has no running {noun}" + ("" if slot is None else f" in slot {slot}")
    newest = {task.desired.slot: task for task in sorted(tasks, key=lambda task: task.desired.created_at_ms)}
    if unknown := next((task.desired for task in newest.values() if task.state == "UNKNOWN"), None):
        message += f": the state of {noun} {unknown.id} is unknown"
        message += f" because node {unknown.node_id} or its Docker engine is unavailable"
    raise NotFound(message, hint=f"run `cloudless workload explain {namespace}/{workload}` to see why")


def _find_started_service(client: Client, namespace: str, name: str) -> str:
    """Return the name of a workload's Compose service, or "". Raises NotFound if the service is stopped."""
    from cloudless.core.compose.plan.project_workloads import get_service_name, has_pending_start, is_stopped
    from cloudless.core.compose_labels import SERVICE_ANNOTATION

    try:
        workload = client.call(GET_WORKLOAD, GetWorkloadRequest(namespace=namespace, name=name)).workload
    except CloudlessError:  # The caller reports the missing task.
        return ""
    service = get_service_name(workload)
    if is_stopped(workload) and not has_pending_start(workload):
        raise NotFound(f"service {service} is stopped", hint=f"start it with `cloudless compose start {service}`")
    return service if SERVICE_ANNOTATION in workload.record.annotations else ""


def complete_task_id(
    client: Client,
    prefix: str,
    namespace: str = "",
    *,
    require_namespace: bool = False,
    allow_removed: bool = False,
    read: ReadOptions | None = None,
) -> str:
    """Expand a unique prefix to a full task ID. Terminated tasks are included in the search.

    A prefix is searched in `namespace`. A complete ID is unique in the cluster, so the namespace restricts it only if
    `require_namespace` is set. If `allow_removed` is set, an unknown ID is returned unchanged.
    Raises NotFound or Conflict.
    """
    try:
        task = get_task(client, prefix, read=read)
    except NotFound:
        if task_id := _find_by_prefix(client, prefix, namespace, read):
            return task_id
        if allow_removed:
            return prefix
        raise
    except CloudlessError:
        if require_namespace:  # the task's namespace could not be verified
            raise
        return prefix  # the next call reports the error
    if require_namespace and namespace != task.desired.namespace:
        raise NotFound(
            f"task {prefix} is in namespace {task.desired.namespace}, but --namespace selects {namespace}",
            hint="omit --namespace, or find the task with `cloudless task list`",
        )
    return prefix


def _find_by_prefix(client: Client, prefix: str, namespace: str, read: ReadOptions | None) -> str:
    tasks = list_tasks(client, namespace, include_terminated=True, read=read)
    matches = sorted(task.desired.id for task in tasks if task.desired.id.startswith(prefix))
    if len(matches) > 1:
        shown = ", ".join(matches[:SHOWN_MAX]) + (", …" if len(matches) > SHOWN_MAX else "")
        raise Conflict(
            f"task ID prefix {prefix} is ambiguous; it matches {len(matches)} tasks: {shown}",
            hint="use a longer prefix",
        )
    return matches[0] if matches else ""
