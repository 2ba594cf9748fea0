"""Handle TaskService.ForwardPort, which carries one TCP connection between a client and a port of a task.

Forwarding needs the same permission as exec. A browser or a connection pool opens many connections, so repeated
connections of one user to one port share an audit event for a few minutes.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator
from time import monotonic
from typing import Any

from cloudless.adapters.grpc.start_message import read_start_message
from cloudless.coordinator.api.agent_channels import connect_to_task_agent
from cloudless.coordinator.api.handler_context import HandlerContext
from cloudless.coordinator.api.state_access import deadline_s
from cloudless.coordinator.api.task_streams.relay import (
    StreamLimit,
    get_authorized_task,
    relay_stream,
    write_audit_event,
)
from cloudless.coordinator.identity.caller import current_actor
from cloudless.core.state import Task
from cloudless.errors import FieldViolation, InvalidSpec
from cloudless.rpc.call_cancellation import preserve_status
from cloudless.rpc.v1 import exec_pb2 as pb
from cloudless.rpc.v1.agent_pb2_grpc import AgentExecServiceStub

CONNECTIONS_MAX = 100
"""The limit applies to each coordinator separately."""
DATA_BYTES_MAX = 64 * 1024
PORT_CHARACTERS_MAX = 63
AUDIT_PERIOD_S = 300.0


class PortForwardHandlers:
    """Handle the TaskService RPC that forwards connections to tasks."""

    def __init__(self, context: HandlerContext) -> None:
        self._access = context.access
        self._dialer = context.dialer
        self._limit = StreamLimit(CONNECTIONS_MAX, "forwarded connections")
        self._audited_s: dict[tuple[str, str, str], float] = {}

    async def ForwardPort(
        self, requests: AsyncIterator[pb.ForwardPortRequest], context: Any
    ) -> AsyncGenerator[pb.ForwardPortResponse, None]:
        first = await read_start_message(requests)
        if not 0 < len(first.start.port) <= PORT_CHARACTERS_MAX:
            raise InvalidSpec([FieldViolation("start.port", "must be a port number or the name of a port of the task")])
        await self._access.replica.linearize(timeout_s=deadline_s(context))
        task = get_authorized_task(self._access.view, first.start.task_id, "connect to")
        with self._limit.count_stream():
            async with connect_to_task_agent(self._access.view, task, self._dialer) as channel:
                if not first.start.dry_run:
                    await self._audit(task, first.start.port, context)
                call = preserve_status(AgentExecServiceStub(channel).ForwardPort())  # type: ignore[no-untyped-call]
                async for response in relay_stream(first, requests, call, _validate_followup):
                    yield response

    async def _audit(self, task: Task, port: str, context: Any) -> None:
        now_s, key = monotonic(), (current_actor(), task.id, port)
        self._audited_s = {key: at_s for key, at_s in self._audited_s.items() if now_s - at_s < AUDIT_PERIOD_S}
        if key not in self._audited_s:
            message = f"connected to port {port!r} on node {task.desired.node_id}"
            await write_audit_event(self._access, task, "TaskPortForward", message, context)
            self._audited_s[key] = now_s


def _validate_followup(request: pb.ForwardPortRequest) -> None:
    if request.HasField("start"):
        raise InvalidSpec([FieldViolation("start", "must be sent only once")])
    if len(request.data) > DATA_BYTES_MAX:
        raise InvalidSpec([FieldViolation("data", f"must be at most {DATA_BYTES_MAX} bytes per message")])
