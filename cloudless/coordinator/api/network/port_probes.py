"""Check that the backend tasks of an ingress route accept connections. Each task's agent probes the port.

The ports are blocked for external hosts, but they are always reachable from the task's own node.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable

from cloudless.adapters.grpc.channel import Dialer
from cloudless.coordinator.api.agent_channels import connect_to_node_agent
from cloudless.core.network.external_access.route_checks import Check, PortTrial, check_trials
from cloudless.core.network.external_access.routes import HostPath, list_ready
from cloudless.core.network.service_discovery import Endpoint
from cloudless.core.state import View
from cloudless.errors import CloudlessError
from cloudless.rpc.v1.agent_pb2 import TryTaskPortRequest
from cloudless.rpc.v1.agent_pb2_grpc import AgentPortServiceStub

TASKS_MAX = 4
"""Maximum number of tasks to probe per port. Replicas are identical, so a small sample is representative."""
PORTS_MAX = 8
PROBE_TIMEOUT_S = 2.5

ProbePort = Callable[[View, Endpoint], Awaitable[PortTrial]]


async def check_task_ports(view: View, routes: Iterable[HostPath], try_port: ProbePort) -> list[Check]:
    """Probe the port of each backend task of the given ingress routes, and return the results. The probes run
    concurrently.
    """

    async def check(host_path: HostPath) -> list[Check]:
        endpoints = list_ready(view, host_path.workload, host_path.route.port)[:TASKS_MAX]
        return list(
            check_trials(
                host_path.route.port, await asyncio.gather(*(try_port(view, endpoint) for endpoint in endpoints))
            )
        )

    ports = {
        (host_path.workload.name, host_path.route.port): host_path
        for host_path in routes
        if not host_path.route.redirect
    }
    return [
        result for results in await asyncio.gather(*map(check, list(ports.values())[:PORTS_MAX])) for result in results
    ]


async def probe_port_via_agent(dialler: Dialer, view: View, endpoint: Endpoint) -> PortTrial:
    """Ask an agent to probe the port of an endpoint. Return the probe result, or the error if the request to the agent
    failed.
    """
    request = TryTaskPortRequest(task_id=endpoint.task_id, port=endpoint.port_name)
    try:
        async with connect_to_node_agent(view, endpoint.node_id, dialler) as channel:
            stub = AgentPortServiceStub(channel)  # type: ignore[no-untyped-call]
            response = await stub.TryTaskPort(request, timeout=PROBE_TIMEOUT_S)
    except CloudlessError as error:
        return PortTrial(endpoint.task_id, error.message, error.hint, made=False)
    return PortTrial(endpoint.task_id, response.fault, response.hint)
