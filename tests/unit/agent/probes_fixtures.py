"""The setup that `test_probes` shares with other test modules."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

from cloudless.adapters.clock_and_ids import SystemClock
from cloudless.agent.config import AgentLimits
from cloudless.agent.state.journal import Journal
from cloudless.agent.tasks.components import TaskComponents
from cloudless.agent.tasks.report_buffer import ReportBuffer
from cloudless.core.model import (
    Probe,
    ProbeKind,
    RestartCondition,
    RestartPolicy,
    TaskDesired,
    TaskSpec,
    TaskState,
)
from cloudless.core.tasks.state_machine_types import LocalTask
from cloudless.errors import ExecutorUnavailable
from cloudless.ports import ExecRequest
from cloudless.settings import AgentSettings
from tests.harness.fake_executor import FakeExecutor, FakeMachine
from tests.harness.fleet.agent import ForgetfulJournal
from tests.harness.virtual_time import VirtualClock, is_time_virtual
from tests.waiting import DEADLINE_S

RUNNING = TaskState.RUNNING


def exec_probe(*command: str, **fields: Any) -> Probe:
    return replace(Probe(kind=ProbeKind.EXEC, command=command, period_s=0.1, timeout_s=DEADLINE_S), **fields)


def tcp_probe(**fields: Any) -> Probe:
    return replace(
        Probe(kind=ProbeKind.TCP, port="http", period_s=0.05, timeout_s=DEADLINE_S, failure_threshold=1), **fields
    )


def build_task(task_id: str = "t1", **spec: Any) -> TaskDesired:
    policy = RestartPolicy(condition=RestartCondition.ALWAYS, backoff_s=0.1)
    return TaskDesired(
        id=task_id, namespace="default", workload="web", workload_uid="u", task_generation=1, slot=0, node_id="n1",
        spec=TaskSpec(**{"command": ("run",), "restart_policy": policy, "stop_grace_s": 0.2, **spec}),
    )  # fmt: skip


class Executor(FakeExecutor):
    """One that may be away."""

    away = False

    def exec(self, request: ExecRequest) -> Any:
        if self.away:
            raise ExecutorUnavailable("the engine does not answer")
        return super().exec(request)


class InstantJournal(ForgetfulJournal):
    """Virtual time does not wait for the threads of the real journal."""

    def close(self) -> None: ...


class World:
    def __init__(self, root: Path, machine: FakeMachine) -> None:
        self.machine = machine
        self.reports = ReportBuffer()
        self.executor = Executor(machine)
        self.journal = InstantJournal() if is_time_virtual() else Journal(root, threads_max=2)
        clock = VirtualClock() if is_time_virtual() else SystemClock()
        settings = AgentSettings(node_id="n1", advertise_address="127.0.0.1:1")
        executors = {self.executor.name: self.executor}
        self.runner = TaskComponents(settings, AgentLimits(), executors, self.journal, self.reports, clock).runner

    def task(self, task_id: str = "t1") -> LocalTask:
        return self.runner.tasks[task_id]

    def runs(self, task_id: str = "t1") -> bool:
        return self.task(task_id).state is RUNNING


@asynccontextmanager
async def living(root: Path, machine: FakeMachine, *tasks: LocalTask) -> AsyncIterator[World]:
    world = World(root, machine)
    await world.runner.recover(tasks, incarnation=1)
    running = asyncio.create_task(world.runner.run())
    try:
        yield world
        assert not running.done(), "something broke in the background"
    finally:
        world.runner.detach()
        running.cancel()
        await asyncio.gather(running, return_exceptions=True)
        world.journal.close()


async def listen(port: int) -> asyncio.Server:
    return await asyncio.start_server(lambda reader, writer: writer.close(), "127.0.0.1", port)
