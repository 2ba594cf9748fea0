"""The setup that `test_exec` shares with other test modules."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import grpc
import grpc.aio
import pytest

from cloudless.adapters.clock_and_ids import SystemClock
from cloudless.adapters.grpc.channel import INSECURE
from cloudless.adapters.grpc.server import GrpcServer
from cloudless.agent.api.server import start_server
from cloudless.agent.config import AgentLimits
from cloudless.agent.state.journal import Journal
from cloudless.agent.tasks.components import TaskComponents
from cloudless.agent.tasks.report_buffer import ReportBuffer
from cloudless.agent.tasks.runner import TaskRunner
from cloudless.coordinator.api.state_access import WriteDecision, WriteResult
from cloudless.coordinator.api.task_streams.exec import ExecHandlers
from cloudless.coordinator.api.task_streams.port_forward import PortForwardHandlers
from cloudless.core import keys
from cloudless.core.model import EventRecord, RestartCondition, RestartPolicy, TaskDesired, TaskState
from cloudless.core.plan import PutRecord
from cloudless.errors import CloudlessError
from cloudless.rpc.call_cancellation import preserve_status
from cloudless.rpc.v1 import exec_pb2 as pb
from cloudless.rpc.v1 import workload_pb2
from cloudless.rpc.v1.workload_pb2_grpc import TaskServiceStub
from cloudless.settings import AgentSettings
from tests.harness.builders import TestCluster, build_task_template
from tests.harness.fake_executor import FakeExecutor, FakeMachine
from tests.waiting import until

AT_ONCE_MAX = 5
SERVICE = workload_pb2.DESCRIPTOR.services_by_name["TaskService"]


class Replica:
    async def linearize(self, *, timeout_s: float) -> None:
        return


@dataclass
class Access:
    """What `coordinator.api.access` is to the handler: a state at hand, and writes, which a test may make fail."""

    cluster: TestCluster
    replica: Replica = field(default_factory=Replica)
    events: list[EventRecord] = field(default_factory=list)
    refuse: CloudlessError | None = None

    @property
    def view(self) -> Any:
        return self.cluster.machine

    def event(self, kind: str, subject: str, message: str) -> PutRecord:
        record = EventRecord(id="1", at_ms=1, kind=kind, subject=subject, message=message)
        return PutRecord("/cloudless/v1/events/1", record)

    async def write(
        self, options: Any, content: bytes, decide: Callable[[Any], WriteDecision], *_: Any, **__: Any
    ) -> WriteResult:
        if self.refuse:
            raise self.refuse
        change = decide(self.view).change
        assert change is not None
        self.events += [put.record for put in change.puts if isinstance(put.record, EventRecord)]
        return WriteResult({}, 1)


@dataclass
class World:
    machine: FakeMachine
    access: Access
    runner: TaskRunner
    agent: GrpcServer
    channel: grpc.aio.Channel
    address: str
    coordinator: GrpcServer

    async def call(self, *requests: pb.ExecTaskRequest) -> AsyncIterator[pb.ExecTaskResponse]:
        """Send `requests`, close the input and yield the responses."""
        call = self.open()
        with suppress(asyncio.InvalidStateError, grpc.aio.AioRpcError):  # reading raises the reason
            for request in requests:
                await call.write(request)
            await call.done_writing()
        async for response in call:
            yield response

    def open(self) -> Any:
        return preserve_status(TaskServiceStub(self.channel).ExecTask())


def start(*command: str, task_id: str = "web-0", **fields: Any) -> pb.ExecTaskRequest:
    return pb.ExecTaskRequest(start=pb.ExecStart(task_id=task_id, command=command, **fields))


@pytest.fixture
async def world(tmp_path: Path) -> AsyncIterator[World]:
    machine, journal = FakeMachine(), Journal(tmp_path, threads_max=1)
    settings = AgentSettings(node_id="n1", advertise_address="127.0.0.1:1")
    executor = FakeExecutor(machine)
    runner = TaskComponents(
        settings, AgentLimits(), {"process": executor}, journal, ReportBuffer(), SystemClock()
    ).runner
    await runner.recover((), incarnation=1)
    agent, port = await start_server("127.0.0.1:0", "n1", runner, AgentLimits())
    cluster = TestCluster()
    cluster.add_node("n1", address=f"127.0.0.1:{port}")
    access = Access(cluster)
    execs = ExecHandlers(access, INSECURE, concurrent_max=AT_ONCE_MAX)  # type: ignore[arg-type]
    coordinator = GrpcServer("127.0.0.1:0", "c1")
    forwards = PortForwardHandlers(SimpleNamespace(access=access, dialer=INSECURE))
    coordinator.add(SERVICE, lambda name: getattr(forwards if name == "ForwardPort" else execs, name))
    address = f"127.0.0.1:{await coordinator.start()}"
    channel = grpc.aio.insecure_channel(address)
    made = World(machine, access, runner, agent, channel, address, coordinator)
    add_task(made, "web-0")
    await until(lambda: runner.tasks["web-0"].state is TaskState.RUNNING)
    yield made
    await channel.close()
    await coordinator.stop(0)
    await agent.stop(0)
    runner.detach()
    journal.close()


def add_task(world: World, task_id: str, **fields: Any) -> None:
    never = RestartPolicy(condition=RestartCondition.NEVER)
    desired = TaskDesired(
        id=task_id, namespace="default", workload="web", workload_uid="u", task_generation=1, slot=0, node_id="n1",
        spec=build_task_template(command=("run",), restart_policy=never, **fields),
    )  # fmt: skip
    world.access.cluster.put(keys.task_desired(task_id), desired)
    world.runner.assign(desired)
