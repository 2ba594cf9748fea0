"""Output of tasks, from agents through a coordinator to a caller: all of it, and of new tasks and attempts too."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from functools import partial
from pathlib import Path
from typing import Any

import grpc
import grpc.aio
import pytest

from cloudless.adapters.clock_and_ids import SystemClock
from cloudless.adapters.grpc.channel import INSECURE
from cloudless.adapters.grpc.server import GrpcServer
from cloudless.agent.api.server import AgentLogs, start_server
from cloudless.agent.config import AgentLimits
from cloudless.agent.state.journal import Journal
from cloudless.agent.tasks.components import TaskComponents
from cloudless.agent.tasks.report_buffer import ReportBuffer
from cloudless.agent.tasks.runner import TaskRunner
from cloudless.coordinator.api.logs import handlers
from cloudless.coordinator.api.logs.handlers import QUEUE_LENGTH_MAX, LogHandlers
from cloudless.core.model import RestartCondition, RestartPolicy, TaskState
from cloudless.core.orchestration import plan_workload
from cloudless.errors import AgentUnreachable, NotFound, Unavailable
from cloudless.rpc.v1 import workload_pb2 as pb
from cloudless.rpc.v1.agent_pb2 import ReadTaskLogsRequest
from cloudless.rpc.v1.workload_pb2_grpc import WorkloadServiceStub
from cloudless.settings import AgentSettings
from tests.harness.builders import TestCluster, build_workload
from tests.harness.fake_executor import FakeExecutor, FakeMachine
from tests.unit.agent.logs_fixtures import Access
from tests.waiting import DEADLINE_S, NEVER_S, until

SERVICE = pb.DESCRIPTOR.services_by_name["WorkloadService"]
NEVER = RestartPolicy(condition=RestartCondition.NEVER)


class World:
    """A workload on one agent with a fake machine; what the agent does is reported when a test says so."""

    def __init__(self, runner: TaskRunner, machine: FakeMachine, cluster: TestCluster, access: Access) -> None:
        self.runner = runner
        self.machine = machine
        self.cluster = cluster
        self.access = access
        self.stub: Any = None
        self.agent: GrpcServer
        self.port = 0

    async def serve_again(self) -> None:
        """Have the agent answer, where it did before if it did."""
        self.agent, self.port = await start_server(f"127.0.0.1:{self.port}", "n1", self.runner, AgentLimits())

    async def run(self, *, replicas: int = 1, **spec: Any) -> list[str]:
        """Have the workload's tasks run, and return their ids."""
        if ("default", "web") in self.cluster.machine.workloads:
            self.cluster.update_workload(replicas=replicas, **spec)
        else:
            self.cluster.add_workload(build_workload(replicas=replicas, **spec))
        for _ in range(2):  # of an update the leader first takes note
            plan = plan_workload(self.cluster.machine, "default", "web", 1_000_000, 1, {})
            assert not self.cluster.commit(plan.changes)
        for task in self.cluster.machine.tasks.values():
            self.runner.assign(task.desired)
        await until(lambda: all((t.id, t.attempt) in self.machine.attempts for t in self.runner.tasks.values()))
        return sorted(self.cluster.machine.tasks)

    def report(self, task_id: str, state: TaskState, attempt: int = 1) -> None:
        self.cluster.report(task_id, state, attempt=attempt)
        for listener in self.access.replica.listeners:
            listener(None)

    def read(self, **request: Any) -> Any:
        return self.stub.ReadLogs(pb.ReadLogsRequest(namespace="default", workload="web", **request))


@pytest.fixture
async def world(tmp_path: Path) -> AsyncIterator[World]:
    machine, journal = FakeMachine(), Journal(tmp_path, threads_max=1)
    executors = {"process": FakeExecutor(machine)}
    settings = AgentSettings(node_id="n1", advertise_address="127.0.0.1:1")
    runner = TaskComponents(settings, AgentLimits(), executors, journal, ReportBuffer(), SystemClock()).runner
    await runner.recover((), incarnation=1)
    cluster = TestCluster()
    access = Access(cluster)
    made = World(runner, machine, cluster, access)
    await made.serve_again()
    cluster.add_node("n1", address=f"127.0.0.1:{made.port}")
    coordinator = GrpcServer("127.0.0.1:0", "c1")
    coordinator.add(SERVICE, partial(getattr, LogHandlers(access, INSECURE)))  # type: ignore[arg-type]
    channel = grpc.aio.insecure_channel(f"127.0.0.1:{await coordinator.start()}")
    made.stub = WorkloadServiceStub(channel)
    yield made
    await channel.close()
    await coordinator.stop(0)
    await made.agent.stop(0)
    runner.detach()
    journal.close()


async def parts_of(call: Any, count: int = -1) -> list[tuple[str, bytes]]:
    """Return (task, data) of the next `count` parts, -1: all."""
    found: list[tuple[str, bytes]] = []
    async with asyncio.timeout(DEADLINE_S):
        while len(found) != count and (part := await call.read()) is not grpc.aio.EOF:
            found.append((part.task_id, part.data))
    return found


@pytest.mark.parametrize("follow", [False, True])
async def test_all_output_of_an_exited_task_reaches_a_slow_reader(world: World, follow: bool) -> None:
    lines = 3 * QUEUE_LENGTH_MAX + 7
    (task,) = await world.run(command=("print", "line", str(lines)), restart_policy=NEVER)
    world.report(task, TaskState.COMPLETED)
    call = world.read(tail_lines=-1, follow=follow)
    first = await parts_of(call, 1)
    for _ in range(100):
        await asyncio.sleep(0)
    found = first + await parts_of(call)
    assert b"".join(data for _, data in found) == b"".join(f"line {n}\n".encode() for n in range(lines))
    await until(lambda: not world.access.replica.listeners)


async def test_a_followed_task_ends_its_stream_without_waiting_for_a_reselection(
    world: World, monkeypatch: Any
) -> None:
    monkeypatch.setattr(handlers, "RESELECT_INTERVAL_S", NEVER_S)
    (task,) = await world.run(command=("print", "line", "1"), restart_policy=NEVER)
    world.report(task, TaskState.RUNNING)
    call = world.stub.ReadLogs(pb.ReadLogsRequest(task_id=task, tail_lines=-1, follow=True))
    part = await call.read()
    assert (part.data, part.HasField("slot")) == (b"line 0\n", True)
    world.report(task, TaskState.RUNNING)
    await until(lambda: not any(other.get_name() == f"logs-{task}" for other in asyncio.all_tasks()))
    world.report(task, TaskState.COMPLETED)
    assert await parts_of(call) == []


async def test_who_follows_is_given_the_tasks_that_come_later(world: World) -> None:
    (old,) = await world.run(command=("run",))
    world.machine.write(old, 1, b"old\n")
    world.report(old, TaskState.RUNNING)
    call = world.read(tail_lines=-1, follow=True)
    assert await parts_of(call, 1) == [(old, b"old\n")]
    ids = await world.run(command=("run",), args=("again",))
    (new,) = [task_id for task_id in ids if task_id != old]
    world.report(new, TaskState.STARTING)
    world.machine.write(new, 1, b"new\n")
    world.report(new, TaskState.RUNNING)
    assert await parts_of(call, 1) == [(new, b"new\n")]
    world.machine.write(old, 1, b"old again\n")
    assert await parts_of(call, 1) == [(old, b"old again\n")]
    call.cancel()
    await until(lambda: not world.access.replica.listeners)


async def test_a_task_that_never_started_has_no_output_that_could_be_missing(world: World) -> None:
    (task_id,) = await world.run(command=("run",), restart_policy=NEVER)
    world.machine.attempts.clear()
    world.cluster.report(task_id, TaskState.FAILED, attempt=1, message="command not found: x")
    assert await parts_of(world.read()) == []
    world.cluster.report(task_id, TaskState.FAILED, attempt=1, started_at_ms=5)
    ((_, said),) = await parts_of(world.read())
    assert b"has no output on this node" in said


@pytest.mark.extended
async def test_a_task_whose_agent_does_not_answer_hides_nobody_elses_output(world: World) -> None:
    world.cluster.add_node("n2", address="127.0.0.1:1")
    ids = await world.run(replicas=2, command=("print", "line", "1"), restart_policy=NEVER)
    for task_id in ids:
        world.report(task_id, TaskState.COMPLETED)
    there = [id for id in ids if world.cluster.machine.tasks[id].desired.node_id == "n1"]
    found = await parts_of(world.read(tail_lines=-1))
    assert {task for task, data in found if data == b"line 0\n"} == {*there}
    assert {task for task, data in found if b"does not respond" in data} == {*ids} - {*there}
    assert {task for task, _ in found} == {*ids}


@pytest.mark.extended
async def test_following_a_task_resumes_when_its_agent_returns(world: World) -> None:
    (task,) = await world.run(command=("run",))
    world.machine.write(task, 1, b"one\n")
    world.report(task, TaskState.RUNNING)
    call = world.read(tail_lines=-1, follow=True)
    assert await parts_of(call, 1) == [(task, b"one\n")]
    await world.agent.stop(0)
    ((_, words),) = await parts_of(call, 1)
    assert b"node n1" in words
    world.machine.write(task, 1, b"two\n")
    await world.serve_again()
    seen = await parts_of(call, 1)
    seen += await parts_of(call, 1) if seen == [(task, b"one\n")] else []
    assert seen[-1] == (task, b"two\n")
    call.cancel()


async def test_an_agent_that_does_not_know_its_tasks_yet_denies_none(tmp_path: Path) -> None:
    journal = Journal(tmp_path, threads_max=1)
    runner = TaskComponents(
        AgentSettings(node_id="n1"), AgentLimits(), {}, journal, ReportBuffer(), SystemClock()
    ).runner
    logs, request = AgentLogs(runner, 1), ReadTaskLogsRequest(task_id="t1")
    with pytest.raises(AgentUnreachable):
        await anext(logs.ReadTaskLogs(request, None))
    await runner.recover((), incarnation=1)
    with pytest.raises(NotFound):
        await anext(logs.ReadTaskLogs(request, None))
    journal.close()


async def test_a_node_limits_concurrent_log_streams(world: World) -> None:
    (task,) = await world.run(command=("run",))
    world.machine.write(task, 1, b"hello\n")
    logs, request = AgentLogs(world.runner, 1), ReadTaskLogsRequest(task_id=task, tail_lines=-1, follow=True)
    first = logs.ReadTaskLogs(request, None)
    assert (await anext(first)).data == b"hello\n"
    with pytest.raises(Unavailable, match="concurrent log streams"):
        await anext(logs.ReadTaskLogs(request, None))
    await first.aclose()
    assert (await anext(logs.ReadTaskLogs(request, None))).data == b"hello\n"


@pytest.mark.parametrize(
    "asked", [{"tail_lines": -2}, {"since_s": -1.0}, {"since_s": float("nan")}, {"since_s": 1e300}]
)
async def test_what_cannot_be_asked_for_is_refused(world: World, asked: dict[str, Any]) -> None:
    await world.run(command=("run",))
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await parts_of(world.read(**asked))
    assert caught.value.code() is grpc.StatusCode.INVALID_ARGUMENT
