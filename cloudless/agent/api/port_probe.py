"""Test whether a task's port accepts connections, and diagnose failures. The probe connects to the node's address, as a
proxy would.
"""

from __future__ import annotations

from typing import Any

from cloudless.adapters.seeds.port_trial import probe_trial_listeners
from cloudless.agent.api.missing_task import build_missing_task_error
from cloudless.agent.tasks.port_checks import check_port
from cloudless.agent.tasks.runner import TaskRunner
from cloudless.core.model import TaskState
from cloudless.errors import NotFound
from cloudless.rpc.v1 import agent_pb2 as pb
from cloudless.rpc.v1.common_pb2 import ProbeTrialPortsRequest, ProbeTrialPortsResponse

SERVICE = pb.DESCRIPTOR.services_by_name["AgentPortService"]


class AgentPorts:
    """Implements AgentPortService. It probes only the tasks on this node and the new ports of coordinators."""

    def __init__(self, runner: TaskRunner) -> None:
        self._runner = runner

    async def TryTaskPort(self, request: pb.TryTaskPortRequest, context: Any) -> pb.TryTaskPortResponse:
        task = self._runner.tasks.get(request.task_id)
        environment = self._runner.starter.find_probe_target(task) if task is not None else None
        if task is None or environment is None:
            raise build_missing_task_error(self._runner, request.task_id)
        spec, number = task.desired.spec, task.ports.get(request.port)
        port = next((candidate for candidate in spec.ports if candidate.name == request.port), None)
        if port is None or number is None or task.state is not TaskState.RUNNING:
            raise NotFound(f"task {task.id} is not running or has no port named {request.port}")
        if failure := await check_port(environment.host, task, port):
            return pb.TryTaskPortResponse(fault=failure.message, hint=failure.hint)
        return pb.TryTaskPortResponse()

    async def ProbeTrialPorts(self, request: ProbeTrialPortsRequest, context: Any) -> ProbeTrialPortsResponse:
        return ProbeTrialPortsResponse(errors=await probe_trial_listeners(request.addresses))
