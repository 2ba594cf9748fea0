"""Handle the unary TaskService RPCs that a coordinator authorizes and then forwards to the agent of a task."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

from cloudless.coordinator.api.agent_channels import connect_to_task_agent
from cloudless.coordinator.api.handler_context import HandlerContext
from cloudless.coordinator.api.state_access import deadline_s
from cloudless.coordinator.api.task_streams.relay import get_authorized_task, require_container, write_audit_event
from cloudless.coordinator.api.tasks import find_task
from cloudless.core.state import Task, View
from cloudless.core.tasks.signals import parse_signal
from cloudless.errors import FieldViolation, InvalidSpec
from cloudless.rpc.v1 import exec_pb2 as pb
from cloudless.rpc.v1.agent_pb2_grpc import AgentExecServiceStub

AGENT_TIMEOUT_S = 8.0
STOP_TIMEOUT_MAX_S = 3600
"""The same limit as for the manifest field `stopGrace`."""


class AgentRequestHandlers:
    """Handle the RPCs that inspect or signal a running task."""

    def __init__(self, context: HandlerContext) -> None:
        self._access = context.access
        self._dialer = context.dialer

    async def GetTaskImage(self, request: pb.GetTaskImageRequest, context: Any) -> Any:
        task = find_task(await self._read_view(request.task_id, context), request.task_id)
        require_container(task, "inspect the image of")
        async with self._connect(task) as agent:
            return await agent.GetTaskImage(request, timeout=AGENT_TIMEOUT_S)

    async def ListTaskProcesses(self, request: pb.ListTaskProcessesRequest, context: Any) -> Any:
        """Command lines may contain secrets, so the caller needs the permission to run commands in the task."""
        action = "list the processes of"
        task = get_authorized_task(await self._read_view(request.task_id, context), request.task_id, action)
        require_container(task, action, hint="use `exec` with `ps` instead")
        async with self._connect(task) as agent:
            return await agent.ListTaskProcesses(request, timeout=AGENT_TIMEOUT_S)

    async def SignalTask(self, request: pb.SignalTaskRequest, context: Any) -> Any:
        try:
            signal = parse_signal(request.signal)
        except ValueError as error:
            raise InvalidSpec([FieldViolation("signal", str(error))]) from error
        task = get_authorized_task(await self._read_view(request.task_id, context), request.task_id, "send a signal to")
        require_container(task, "send a signal to", hint="use `exec` with `kill` instead")
        async with self._connect(task) as agent:
            message = f"sent signal {signal} on node {task.desired.node_id}"
            await write_audit_event(self._access, task, "TaskSignal", message, context)
            return await agent.SignalTask(pb.SignalTaskRequest(task_id=task.id, signal=signal), timeout=AGENT_TIMEOUT_S)

    async def SetTaskStopTimeout(self, request: pb.SetTaskStopTimeoutRequest, context: Any) -> Any:
        """Like stopping a task, this needs no privileges. It writes nothing to etcd, so it works if etcd is full."""
        if not 0 <= request.timeout_s <= STOP_TIMEOUT_MAX_S:
            raise InvalidSpec([FieldViolation("timeout_s", f"must be between 0 and {STOP_TIMEOUT_MAX_S}")])
        task = find_task(await self._read_view(request.task_id, context), request.task_id)
        async with self._connect(task) as agent:
            return await agent.SetTaskStopTimeout(request, timeout=AGENT_TIMEOUT_S)

    async def _read_view(self, task_id: str, context: Any) -> View:
        if not task_id:
            raise InvalidSpec([FieldViolation("task_id", "is required")])
        await self._access.replica.linearize(timeout_s=deadline_s(context))
        return self._access.view

    @asynccontextmanager
    async def _connect(self, task: Task) -> AsyncIterator[Any]:
        async with connect_to_task_agent(self._access.view, task, self._dialer) as channel:
            yield AgentExecServiceStub(channel)  # type: ignore[no-untyped-call]
