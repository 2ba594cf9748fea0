"""Handle TaskService.ExecTask, which runs a command in a task. The command is terminated when its stream ends.

A caller can do anything that the task can do. Exec is therefore limited to operators of the task's namespace, and every
call is recorded as an event. The event contains only the program name, because arguments may contain secrets.
"""

from __future__ import annotations

import re
from collections.abc import AsyncGenerator, AsyncIterator, Iterator
from functools import partial
from typing import Any

from cloudless.adapters.grpc.channel import Dialer
from cloudless.adapters.grpc.start_message import read_start_message
from cloudless.coordinator.api.agent_channels import connect_to_task_agent
from cloudless.coordinator.api.state_access import StateAccess, deadline_s
from cloudless.coordinator.api.task_streams.relay import (
    StreamLimit,
    get_authorized_task,
    relay_stream,
    require_container,
    write_audit_event,
)
from cloudless.errors import FieldViolation, InvalidSpec
from cloudless.rpc.call_cancellation import preserve_status
from cloudless.rpc.v1 import exec_pb2 as pb
from cloudless.rpc.v1.agent_pb2_grpc import AgentExecServiceStub

CONCURRENT_EXECS_MAX = 100
"""The limit applies to each coordinator separately."""
COMMAND_ARGS_MAX = 1_000
COMMAND_BYTES_MAX = 64 * 1024
INPUT_BYTES_MAX = 64 * 1024
PROGRAM_SHOWN_MAX = 100
_USER_PATTERN = r"\w[\w.@$-]{0,99}(:\w[\w.@$-]{0,99})?"

Requests = AsyncIterator[pb.ExecTaskRequest]


class ExecHandlers:
    """Handle the TaskService RPC that runs commands in tasks."""

    def __init__(self, access: StateAccess, dialler: Dialer, *, concurrent_max: int = CONCURRENT_EXECS_MAX) -> None:
        self._access = access
        self._dialler = dialler
        self._limit = StreamLimit(concurrent_max, "exec sessions")

    def ExecTask(self, requests: Requests, context: Any) -> AsyncGenerator[pb.ExecTaskResponse, None]:
        """Run a command in a task. The first request message contains the command, and later messages contain its
        input.
        """
        return self._relay_command(requests, context, as_user=False)

    def ExecTaskAsUser(self, requests: Requests, context: Any) -> AsyncGenerator[pb.ExecTaskResponse, None]:
        """Run a command as another user. A process task is rejected, because its users are the users of the node."""
        return self._relay_command(requests, context, as_user=True)

    async def _relay_command(
        self, requests: Requests, context: Any, *, as_user: bool
    ) -> AsyncGenerator[pb.ExecTaskResponse, None]:
        first = await read_start_message(requests)
        start = first.start
        if problems := [*_find_problems(start), *_find_user_problems(start.user, as_user)]:
            raise InvalidSpec(problems)
        await self._access.replica.linearize(timeout_s=deadline_s(context))
        task = get_authorized_task(self._access.view, start.task_id, "run a command in")
        if as_user:
            require_container(task, "select a user for a command in", hint="omit --user to run as the task's user")
        program = start.command[0].rpartition("/")[2][:PROGRAM_SHOWN_MAX]
        user = f" as user {start.user!r}" if as_user else ""
        message = f"ran the program {program!r}{user} on node {task.desired.node_id}"
        with self._limit.count_stream():
            async with connect_to_task_agent(self._access.view, task, self._dialler) as channel:
                await write_audit_event(self._access, task, "TaskExec", message, context)
                agent = AgentExecServiceStub(channel)  # type: ignore[no-untyped-call]
                call = preserve_status(agent.ExecTaskAsUser() if as_user else agent.ExecTask())
                async for response in relay_stream(first, requests, call, partial(_validate_followup, start)):
                    yield response


def _find_user_problems(user: str, as_user: bool) -> Iterator[FieldViolation]:
    if user and not as_user:
        yield FieldViolation("start.user", "is supported only by the method ExecTaskAsUser")
    elif as_user and not re.fullmatch(_USER_PATTERN, user):
        yield FieldViolation("start.user", "must be USER or USER:GROUP, where each part is a name or a number")


def _find_problems(start: pb.ExecStart) -> Iterator[FieldViolation]:
    if not start.task_id:
        yield FieldViolation("start.task_id", "is required")
    if not start.command or not start.command[0]:
        yield FieldViolation("start.command", "is required and must contain the program and its arguments")
    if len(start.command) > COMMAND_ARGS_MAX or sum(len(word) for word in start.command) > COMMAND_BYTES_MAX:
        yield FieldViolation(
            "start.command", f"must have at most {COMMAND_ARGS_MAX} arguments and {COMMAND_BYTES_MAX} characters"
        )
    if any("\0" in word for word in start.command):
        yield FieldViolation("start.command", "must not contain NUL characters")


def _validate_followup(start: pb.ExecStart, request: pb.ExecTaskRequest) -> None:
    match request.WhichOneof("body"):
        case "start":
            raise InvalidSpec([FieldViolation("start", "must be sent only once")])
        case "input" if not start.stdin:
            raise InvalidSpec(
                [FieldViolation("input", "requires `start.stdin` to be set when the exec session starts")]
            )
        case "input" if len(request.input) > INPUT_BYTES_MAX:
            raise InvalidSpec([FieldViolation("input", f"must be at most {INPUT_BYTES_MAX} bytes per message")])
