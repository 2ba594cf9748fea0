"""Have agents try the ports of a route's tasks: these are closed to outsiders, never to their own nodes."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable

from cloudless.adapters.grpc.channel import Dialler
from cloudless.coordinator.api.agents import open_node
from cloudless.core.exposure.route_checks import Check, PortTrial, check_trials
from cloudless.core.exposure.routes import HostPath, list_ready
from cloudless.core.naming import Endpoint
from cloudless.core.state import View
from cloudless.errors import CloudlessError
from cloudless.rpc.v1.agent_pb2 import TryTaskPortRequest
from cloudless.rpc.v1.agent_pb2_grpc import AgentPortServiceStub

TASKS_MAX = 4
"""Of each port. Replicas are alike, so a few tell of all."""
PORTS_MAX = 8
ANSWER_S = 2.5

TryPort = Callable[[View, Endpoint], Awaitable[PortTrial]]


async def check_task_ports(view: View, routes: Iterable[HostPath], try_port: TryPort) -> list[Check]:
    """Return what trying the ports behind `routes` finds. All are tried at once."""

    async def check(one: HostPath) -> list[Check]:
        endpoints = list_ready(view, one.workload, one.route.port)[:TASKS_MAX]
        return list(check_trials(one.route.port, await asyncio.gather(*(try_port(view, at) for at in endpoints))))

    ports = {(one.workload.name, one.route.port): one for one in routes if not one.route.redirect}
    return [one for found in await asyncio.gather(*map(check, list(ports.values())[:PORTS_MAX])) for one in found]


async def ask_agent(dialler: Dialler, view: View, endpoint: Endpoint) -> PortTrial:
    """Return what the endpoint's agent finds, or why it does not say."""
    request = TryTaskPortRequest(task_id=endpoint.task_id, port=endpoint.port_name)
    try:
        async with open_node(view, endpoint.node_id, dialler) as channel:
            stub = AgentPortServiceStub(channel)  # type: ignore[no-untyped-call]
            answer = await stub.TryTaskPort(request, timeout=ANSWER_S)
    except CloudlessError as error:
        return PortTrial(endpoint.task_id, error.message, error.hint, made=False)
    return PortTrial(endpoint.task_id, answer.fault, answer.hint)
