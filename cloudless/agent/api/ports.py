"""Try a task's port as a proxy would, at the node's address, and say why it takes no connection."""

from __future__ import annotations

import asyncio
from contextlib import closing, suppress
from typing import Any

from cloudless.adapters.nftables.listeners import find_listeners
from cloudless.agent.api.exec import explain_absence
from cloudless.agent.tasks.runner import TaskRunner
from cloudless.core.exposure.listening import explain_deafness
from cloudless.core.model import ExecutorKind, TaskState
from cloudless.errors import NotFound
from cloudless.rpc.v1 import agent_pb2 as pb

SERVICE = pb.DESCRIPTOR.services_by_name["AgentPortService"]
CONNECT_S = 1.0
HANG_UP_S = 0.3


class AgentPorts:
    """Implements AgentPortService. Only ports of the node's own running tasks are tried."""

    def __init__(self, runner: TaskRunner) -> None:
        self._runner = runner

    async def TryTaskPort(self, request: pb.TryTaskPortRequest, context: Any) -> pb.TryTaskPortResponse:
        task = self._runner.tasks.get(request.task_id)
        where = self._runner.surroundings_of(task) if task is not None else None
        if task is None or where is None:
            raise explain_absence(self._runner, request.task_id)
        spec, number = task.desired.spec, task.ports.get(request.port)
        port = next((one for one in spec.ports if one.name == request.port), None)
        if port is None or number is None or task.state is not TaskState.RUNNING:
            raise NotFound(f"task {task.id} does not run with a port {request.port}")
        in_container = spec.executor is ExecutorKind.DOCKER and not spec.container.host_network
        if await _takes_connection(where.host, number, relayed=in_container):
            return pb.TryTaskPortResponse()
        listening, on_loopback = await asyncio.to_thread(_list_tcp_ports, task.pid if in_container else 0)
        fault, hint = explain_deafness(
            port, port.container_port or number, in_container=in_container, listening=listening, on_loopback=on_loopback
        )
        return pb.TryTaskPortResponse(fault=fault, hint=hint)


async def _takes_connection(host: str, port: int, *, relayed: bool) -> bool:
    """`relayed`: Docker's relay may take the connection, and hangs up at once if nobody is behind it."""
    try:
        async with asyncio.timeout(CONNECT_S):
            reader, writer = await asyncio.open_connection(host, port)
        with closing(writer), suppress(TimeoutError):
            async with asyncio.timeout(HANG_UP_S):
                return not relayed or bool(await reader.read(1))
    except OSError:
        return False
    return True


def _list_tcp_ports(pid: int) -> tuple[set[int], set[int]]:
    """Return `find_listeners` for TCP; none where they are not ours to see."""
    try:
        for_others, on_loopback = find_listeners(pid)
    except OSError:
        return set(), set()
    return (
        {one.number for one in for_others if one.protocol == "tcp"},
        {one.number for one in on_loopback if one.protocol == "tcp"},
    )
