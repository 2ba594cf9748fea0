"""Run commands in a task's environment, and access the task in other ways, on behalf of a coordinator.

Each exec RPC runs one command and ends when the command exits. Both input and output apply backpressure, so no data
accumulates in the agent. When either side ends the RPC, the executor terminates the command and all of its child
processes.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import AsyncExitStack, aclosing, asynccontextmanager
from typing import Any

from cloudless.adapters.grpc.start_message import read_start_message
from cloudless.agent.api.containers import copy_files, describe_image, list_processes, send_signal
from cloudless.agent.api.images import find_image
from cloudless.agent.api.missing_task import build_missing_task_error
from cloudless.agent.api.port_forward import forward_connection
from cloudless.agent.tasks.runner import TaskRunner
from cloudless.core.model import ExecutorKind
from cloudless.core.tasks.state_machine_types import LocalTask
from cloudless.errors import AgentUnreachable, CommitUncertain, Conflict, Denied, ExecutorUnavailable, TemporaryError
from cloudless.ports import ExecRequest, Execution, Executor, TerminalSize
from cloudless.rpc.v1 import agent_pb2, exec_pb2

SERVICE = agent_pb2.DESCRIPTOR.services_by_name["AgentExecService"]


class AgentExec:
    """Implements AgentExecService on the node's executors."""

    def __init__(self, node_id: str, runner: TaskRunner) -> None:
        self._node_id = node_id
        self._runner = runner

    async def ExecTask(
        self, requests: AsyncIterator[exec_pb2.ExecTaskRequest], context: Any
    ) -> AsyncGenerator[exec_pb2.ExecTaskResponse, None]:
        """Run an additional command inside a running task, like `docker exec`, and stream the command's output. The
        first request message specifies the command, and the remaining messages contain its input.
        """
        start = (await read_start_message(requests)).start
        async with translate_engine_errors(), self._start_command(start) as execution:
            started = exec_pb2.ExecStarted(task_id=start.task_id, node_id=self._node_id)
            yield exec_pb2.ExecTaskResponse(started=started)
            input_task = asyncio.create_task(_forward_input(requests, execution), name="exec-input")
            try:
                async with aclosing(execution.output()) as output:
                    async for chunk in output:
                        message = exec_pb2.ExecOutput(stream=chunk.stream, data=chunk.data)
                        yield exec_pb2.ExecTaskResponse(output=message)
                yield exec_pb2.ExecTaskResponse(exit_code=await execution.wait())
            finally:
                input_task.cancel()
                await asyncio.gather(input_task, return_exceptions=True)

    ExecTaskAsUser = ExecTask

    async def ForwardPort(
        self, requests: AsyncIterator[exec_pb2.ForwardPortRequest], context: Any
    ) -> AsyncGenerator[exec_pb2.ForwardPortResponse, None]:
        async with aclosing(forward_connection(self._runner, requests, is_user=True)) as responses:
            async for response in responses:
                yield response

    async def CopyTaskFiles(
        self, requests: AsyncIterator[exec_pb2.CopyTaskFilesRequest], context: Any
    ) -> AsyncGenerator[exec_pb2.CopyTaskFilesResponse, None]:
        async with translate_engine_errors(), aclosing(copy_files(self._runner, requests)) as responses:
            async for response in responses:
                yield response

    async def ListTaskProcesses(
        self, request: exec_pb2.ListTaskProcessesRequest, context: Any
    ) -> exec_pb2.ListTaskProcessesResponse:
        async with translate_engine_errors():
            return await list_processes(self._runner, request.task_id)

    async def GetTaskImage(self, request: exec_pb2.GetTaskImageRequest, context: Any) -> exec_pb2.GetTaskImageResponse:
        async with translate_engine_errors():
            return await describe_image(self._runner, request.task_id)

    async def FindImage(self, request: agent_pb2.FindImageRequest, context: Any) -> agent_pb2.FindImageResponse:
        async with translate_engine_errors():
            return await find_image(self._runner, request)

    async def SignalTask(self, request: exec_pb2.SignalTaskRequest, context: Any) -> exec_pb2.SignalTaskResponse:
        try:
            return await send_signal(self._runner, request.task_id, request.signal)
        except ExecutorUnavailable as error:  # The signal may still arrive, so the client must not repeat it.
            raise CommitUncertain(error.message, hint="check whether the task has received the signal") from error

    async def SetTaskStopTimeout(
        self, request: exec_pb2.SetTaskStopTimeoutRequest, context: Any
    ) -> exec_pb2.SetTaskStopTimeoutResponse:
        if (task := self._runner.tasks.get(request.task_id)) is None:
            raise build_missing_task_error(self._runner, request.task_id)
        if not request.dry_run:
            self._runner.stopper.set_timeout(task, request.timeout_s)
        return exec_pb2.SetTaskStopTimeoutResponse()

    @asynccontextmanager
    async def _start_command(self, start: exec_pb2.ExecStart) -> AsyncIterator[Execution]:
        """Start the command outside any freeze of the task, because Docker cannot start one in a frozen container."""
        if (task := self._runner.tasks.get(start.task_id)) is None:
            raise build_missing_task_error(self._runner, start.task_id)
        async with AsyncExitStack() as stack:
            stack.enter_context(self._runner.accesses.track_session(task.id))
            async with self._runner.freeze_gate.admit_start(task.desired):
                executor, request = self._build_request(task, start)
                execution = await stack.enter_async_context(executor.exec(request))
            yield execution

    def _build_request(self, task: LocalTask, start: exec_pb2.ExecStart) -> tuple[Executor, ExecRequest]:
        environment = self._runner.starter.find_probe_target(task)
        if environment is None:
            raise build_missing_task_error(self._runner, start.task_id)
        if (sidecar := environment.request.spec.container.sidecar_of).exec:
            raise Conflict(
                f"task {start.task_id} has no container of its own",
                hint=f"run the command in workload {sidecar.workload}",
            )
        if start.user and environment.request.spec.executor is not ExecutorKind.DOCKER:
            raise Denied(f"cannot run a command as another user in task {start.task_id}, which is not a container")
        terminal = to_size(start.terminal) if start.HasField("terminal") else None
        return environment.executor, ExecRequest(
            attempt=environment.request,
            command=tuple(start.command),
            stdin=start.stdin,
            terminal=terminal,
            user=start.user,
        )


@asynccontextmanager
async def translate_engine_errors() -> AsyncIterator[None]:
    """Convert the Docker adapter's own error types, which clients would report as internal errors."""
    try:
        yield
    except ExecutorUnavailable as error:
        raise AgentUnreachable(error.message, hint="run `systemctl status docker` on the task's node") from error
    except TemporaryError as error:
        raise TemporaryError(error.message, hint=error.hint) from error


def to_size(size: exec_pb2.TerminalSize) -> TerminalSize:
    """Convert a protobuf message to a terminal size. Invalid dimensions are replaced with the defaults."""
    default = TerminalSize()
    columns = size.columns if 0 < size.columns < 2**16 else default.columns
    rows = size.rows if 0 < size.rows < 2**16 else default.rows
    return TerminalSize(columns, rows)


async def _forward_input(requests: AsyncIterator[exec_pb2.ExecTaskRequest], execution: Execution) -> None:
    """Forward input and resize messages to the command. The command receives EOF when the request stream ends."""
    async for message in requests:
        match message.WhichOneof("body"):
            case "input" if message.input:
                await execution.write(message.input)
            case "end_of_input":
                await execution.write(b"")
            case "resize":
                await execution.resize(to_size(message.resize))
    await execution.write(b"")
