"""Handle TaskService.CopyTaskFiles, which carries a tar archive between a client and the container of a task.

Docker reads and writes the files as root, so a copy needs the same permission as a command that runs as root.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator
from typing import Any

from cloudless.adapters.grpc.start_message import read_start_message
from cloudless.coordinator.api.agent_channels import connect_to_task_agent
from cloudless.coordinator.api.handler_context import HandlerContext
from cloudless.coordinator.api.state_access import deadline_s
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

COPIES_MAX = 20
"""The limit applies to each coordinator separately."""
DATA_BYTES_MAX = 64 * 1024
PATH_CHARACTERS_MAX = 4096
PATH_SHOWN_MAX = 200


class CopyHandlers:
    """Handle the TaskService RPC that copies files."""

    def __init__(self, context: HandlerContext) -> None:
        self._access = context.access
        self._dialer = context.dialer
        self._limit = StreamLimit(COPIES_MAX, "file copies")

    async def CopyTaskFiles(
        self, requests: AsyncIterator[pb.CopyTaskFilesRequest], context: Any
    ) -> AsyncGenerator[pb.CopyTaskFilesResponse, None]:
        first = await read_start_message(requests)
        path, direction = first.start.path, "to" if first.start.upload else "from"
        if not path.startswith("/") or len(path) > PATH_CHARACTERS_MAX or "\0" in path:
            reason = f"must be an absolute path of at most {PATH_CHARACTERS_MAX} characters, without NUL characters"
            raise InvalidSpec([FieldViolation("start.path", reason)])
        await self._access.replica.linearize(timeout_s=deadline_s(context))
        action = f"copy files {direction}"
        task = get_authorized_task(self._access.view, first.start.task_id, action)
        require_container(task, action, hint="use `exec` with `cat` or `tar` instead")
        message = f"copied files {direction} {path[:PATH_SHOWN_MAX]!r} on node {task.desired.node_id}"
        with self._limit.count_stream():
            async with connect_to_task_agent(self._access.view, task, self._dialer) as channel:
                await write_audit_event(self._access, task, "TaskCopy", message, context)
                call = preserve_status(AgentExecServiceStub(channel).CopyTaskFiles())  # type: ignore[no-untyped-call]
                async for response in relay_stream(first, requests, call, _validate_followup):
                    yield response


def _validate_followup(request: pb.CopyTaskFilesRequest) -> None:
    if request.HasField("start"):
        raise InvalidSpec([FieldViolation("start", "must be sent only once")])
    if len(request.data) > DATA_BYTES_MAX:
        raise InvalidSpec([FieldViolation("data", f"must be at most {DATA_BYTES_MAX} bytes per message")])
