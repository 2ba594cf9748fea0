"""Read the end of a task's log for the coordinator's own diagnosis."""

from __future__ import annotations

from cloudless.adapters.grpc.channel import Dialer
from cloudless.coordinator.api.agent_channels import connect_to_task_agent
from cloudless.core.state import Task, View
from cloudless.rpc.v1.agent_pb2 import ReadTaskLogsRequest
from cloudless.rpc.v1.agent_pb2_grpc import AgentLogServiceStub

LINES_MAX = 200
CRASH_LINES_MAX = 30
BYTES_MAX = 32 << 10
TIMEOUT_S = 5.0


async def read_recent_output(view: View, dialler: Dialer, task: Task, since_s: float, previous: bool) -> str:
    """Without `since_s`, return only the last few lines. Raises CloudlessError."""
    lines, output = LINES_MAX if since_s else CRASH_LINES_MAX, b""
    request = ReadTaskLogsRequest(task_id=task.id, tail_lines=lines, since_s=since_s, previous=previous)
    async with connect_to_task_agent(view, task, dialler) as channel:
        stub = AgentLogServiceStub(channel)  # type: ignore[no-untyped-call]
        async for chunk in stub.ReadTaskLogs(request, timeout=TIMEOUT_S):
            output = (output + chunk.data)[-BYTES_MAX:]
    return output.decode(errors="replace")
