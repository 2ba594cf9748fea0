"""TaskService handlers that list, get, restart and stop tasks."""

from __future__ import annotations

from typing import Any

from cloudless.coordinator.api.state_access import (
    StateAccess,
    WriteDecision,
    not_found,
    paginate,
    serialize_request,
    with_puts,
)
from cloudless.coordinator.api.workload_admission import authorize_change
from cloudless.coordinator.identity.caller import is_viewer, may_see
from cloudless.core.manifest import redact_record
from cloudless.core.orchestration import task_display_state, task_restart_and_stop
from cloudless.core.state import Task, View
from cloudless.errors import FieldViolation, InvalidSpec
from cloudless.rpc import codec
from cloudless.rpc.v1 import objects_pb2
from cloudless.rpc.v1 import workload_pb2 as pb


class TaskHandlers:
    """Handle the RPCs of TaskService, except those in `task_streams`."""

    def __init__(self, access: StateAccess) -> None:
        self._access = access

    async def ListTasks(self, request: pb.ListTasksRequest, context: Any) -> pb.ListTasksResponse:
        view = await self._access.read_view(request.read, context)
        names = [task_id for task_id in _candidates(view, request) if _matches(view.tasks[task_id], request)]
        page, token = paginate(names, request.page_token, request.limit)
        return pb.ListTasksResponse(
            header=self._access.header(), tasks=[to_task(view, view.tasks[name]) for name in page], next_token=token
        )

    async def GetTask(self, request: pb.GetTaskRequest, context: Any) -> pb.GetTaskResponse:
        if not request.task_id:
            raise InvalidSpec([FieldViolation("task_id", "is required")])
        view = await self._access.read_view(request.read, context)
        return pb.GetTaskResponse(header=self._access.header(), task=to_task(view, find_task(view, request.task_id)))

    async def RestartTask(self, request: pb.RestartTaskRequest, context: Any) -> pb.RestartTaskResponse:
        def decide(view: View) -> WriteDecision:
            task = _get_modifiable_task(view, request.task_id)
            restart = task_restart_and_stop.restart(view, task, self._access.clock.wall_ms())
            answer = {"attempt": restart.attempt}
            if restart.change is None:
                return WriteDecision(None, answer)
            message = f"restarted on {task.desired.node_id}"
            return WriteDecision(
                with_puts(restart.change, self._access.event("TaskRestarted", f"task/{task.id}", message)), answer
            )

        written = await self._access.write(request.options, serialize_request(request), decide, context)
        return pb.RestartTaskResponse(header=self._access.header(written.revision), **written.answer)

    async def StopTask(self, request: pb.StopTaskRequest, context: Any) -> pb.StopTaskResponse:
        def decide(view: View) -> WriteDecision:
            task = _get_modifiable_task(view, request.task_id)
            change = task_restart_and_stop.stop(task, self._access.clock.wall_ms())
            message = f"stopped on {task.desired.node_id}"
            return WriteDecision(with_puts(change, self._access.event("TaskStopped", f"task/{task.id}", message)), {})

        written = await self._access.write(request.options, serialize_request(request), decide, context)
        return pb.StopTaskResponse(header=self._access.header(written.revision))


def find_task(view: View, task_id: str) -> Task:
    """Return the task with the given ID, or raise NotFound if it is missing or hidden from the caller."""
    task = view.tasks.get(task_id)
    if task is None or not may_see(task.desired.namespace):
        raise not_found("task", task_id)
    return task


def _get_modifiable_task(view: View, task_id: str) -> Task:
    """Return a task that the caller is allowed to modify. The caller needs permission to restart the task's workload.

    Raises NotFound, Denied or InvalidSpec.
    """
    if not task_id:
        raise InvalidSpec([FieldViolation("task_id", "is required")])
    task = find_task(view, task_id)
    workload = view.workloads.get((task.desired.namespace, task.desired.workload))
    if workload is not None:
        authorize_change(view, workload.record, workload.record)
    return task


def to_task(view: View, task: Task) -> pb.Task:
    """Convert a task to a protobuf message, redacting sensitive values for viewers."""
    desired = redact_record(task.desired) if is_viewer() else task.desired
    return pb.Task(
        desired=codec.to_message(desired, objects_pb2.TaskDesired),
        observed=codec.to_message(task.observed, objects_pb2.TaskObserved) if task.observed else None,
        state=task_display_state(view, task),
        revision=max(task.desired_revision, task.observed_revision),
    )


def _candidates(view: View, request: pb.ListTasksRequest) -> list[str]:
    if request.workload:
        return list(view.tasks_of(request.namespace or "default", request.workload))
    return list(view.tasks_on(request.node_id)) if request.node_id else list(view.tasks)


def _matches(task: Task, request: pb.ListTasksRequest) -> bool:
    return (
        (request.all or not task.ended)
        and request.namespace in ("", task.desired.namespace)
        and may_see(task.desired.namespace)
        and request.node_id in ("", task.desired.node_id)
    )
