"""The setup that `test_late_executor` shares with other test modules."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from cloudless.adapters.clock_and_ids import SystemClock
from cloudless.agent.config import AgentLimits
from cloudless.agent.state.journal import Journal
from cloudless.agent.tasks.components import TaskComponents
from cloudless.agent.tasks.report_buffer import ReportBuffer
from cloudless.core.model import Desired, ExecutorKind, TaskDesired, TaskObserved, TaskSpec, TaskState
from cloudless.core.tasks.state_machine_types import LocalTask
from cloudless.settings import AgentSettings
from tests.harness.fake_executor import FakeExecutor, FakeMachine


class DockerLike(FakeExecutor):
    name = "docker"


def build_task(task_id: str, executor: ExecutorKind = ExecutorKind.DOCKER) -> TaskDesired:
    spec = TaskSpec(executor=executor, command=("run",), image="web:1")
    return TaskDesired(
        id=task_id, namespace="default", workload="web", workload_uid="u", task_generation=1, slot=0, node_id="n1",
        spec=spec, desired=Desired.RUNNING,
    )  # fmt: skip


class World:
    """An agent's runner whose docker executor comes late; `machine` is what outlives its agents."""

    def __init__(self, root: Path, machine: FakeMachine) -> None:
        self.machine = machine
        self.docker = DockerLike(machine)
        self.reports = ReportBuffer()
        self.journal = Journal(root, threads_max=2)
        settings = AgentSettings(node_id="n1", advertise_address="127.0.0.1:1")
        process = FakeExecutor()
        self.runner = TaskComponents(
            settings, AgentLimits(), {process.name: process}, self.journal, self.reports, SystemClock()
        ).runner

    def told(self, task_id: str) -> TaskObserved:
        return next(report for report in self.reports.all() if report.task_id == task_id)

    def state(self, task_id: str) -> TaskState:
        return self.runner.tasks[task_id].state


@asynccontextmanager
async def living(root: Path, machine: FakeMachine, *tasks: LocalTask) -> AsyncIterator[World]:
    world = World(root, machine)
    await world.runner.recover(tasks, incarnation=1, awaited={"docker"})
    running = asyncio.create_task(world.runner.run())
    yield world
    world.runner.detach()
    running.cancel()
    await asyncio.gather(running, return_exceptions=True)
    world.journal.close()
