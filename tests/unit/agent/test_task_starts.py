"""Starts and stops that are held up: by others before them, by an executor that fails."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path

import pytest

from cloudless.agent.config import AgentLimits
from cloudless.agent.tasks.components import TaskComponents
from cloudless.agent.tasks.lifecycle_hooks import TaskHooks
from cloudless.agent.tasks.report_buffer import ReportBuffer
from cloudless.core.model import Instance, Port, TaskState
from cloudless.ports import ExecRequest, StartRequest
from cloudless.settings import AgentSettings
from tests.harness.fake_executor import FakeExecution, FakeExecutor, FakeMachine
from tests.harness.virtual_time import VirtualClock, eventually, virtually
from tests.unit.agent.late_executor_fixtures import build_task, living
from tests.unit.agent.probes_fixtures import build_task as build_probed
from tests.unit.agent.probes_fixtures import exec_probe
from tests.unit.agent.task_starts_fixtures import NoDisk
from tests.waiting import until


class HeldUp(FakeExecutor):
    """Starts nothing but the task `last` before `open` is set; the first `faults` stops fail."""

    name = "docker"

    def __init__(self, machine: FakeMachine, *, faults: int = 0) -> None:
        super().__init__(machine)
        self.open = asyncio.Event()
        self.asked = 0
        self.faults = faults

    async def start(self, request: StartRequest) -> Instance:
        self.asked += 1
        if request.task_id != "last":
            await self.open.wait()
        return await super().start(request)

    async def stop(self, task_id: str, attempt: int, *, grace_s: float) -> None:
        if self.faults:
            self.faults -= 1
            raise OSError("Too many open files")
        await super().stop(task_id, attempt, grace_s=grace_s)


async def test_a_task_that_is_withdrawn_while_others_start_is_never_started(tmp_path: Path) -> None:
    machine, at_once = FakeMachine(), AgentLimits().starts_max
    executor = HeldUp(machine)
    async with living(tmp_path, machine) as world:
        await world.runner.add_executor(executor)
        for number in range(at_once):
            world.runner.assign(build_task(f"t{number}"))
        await until(lambda: executor.asked == at_once)
        world.runner.assign(build_task("last"))
        await until(lambda: world.state("last") is TaskState.STARTING)
        world.runner.unassign("last")
        await until(lambda: world.state("last") is TaskState.STOPPING)
        executor.open.set()
        await until(lambda: "last" not in world.runner.tasks)
        assert (executor.asked, machine.starts) == (at_once, at_once)


@pytest.mark.extended
async def test_a_stop_that_fails_is_asked_for_again(tmp_path: Path) -> None:
    machine = FakeMachine()
    executor = HeldUp(machine, faults=1)
    executor.open.set()
    async with living(tmp_path, machine) as world:
        await world.runner.add_executor(executor)
        world.runner.assign(build_task("t1"))
        await until(lambda: world.state("t1") is TaskState.RUNNING)
        world.runner.stop("t1", "enough")
        await until(lambda: world.state("t1") is TaskState.STOPPED)


class Unheard(FakeExecutor):
    """Never starts exec commands, except in the task `last`."""

    @asynccontextmanager
    async def exec(self, request: ExecRequest) -> AsyncIterator[FakeExecution]:
        if request.attempt.task_id != "last":
            await asyncio.Event().wait()
        async with super().exec(request) as execution:
            yield execution


@virtually
async def test_starts_that_hang_keep_no_other_from_starting() -> None:
    settings = AgentSettings(node_id="n1", advertise_address="127.0.0.1:1")
    executor, at_once = HeldUp(FakeMachine()), AgentLimits().starts_max
    runner = TaskComponents(
        settings, AgentLimits(), {"docker": executor}, NoDisk(), ReportBuffer(), VirtualClock()
    ).runner
    await runner.recover((), incarnation=1)
    for number in range(at_once):
        runner.assign(build_task(f"t{number}"))
    await eventually(lambda: executor.asked == at_once)
    runner.assign(build_task("last"))
    await eventually(lambda: runner.tasks["last"].state is TaskState.RUNNING)
    assert runner.tasks["t0"].state is TaskState.STARTING
    runner.detach()


@virtually
async def test_probes_whose_commands_never_start_do_not_block_other_probes() -> None:
    settings = AgentSettings(node_id="n1", advertise_address="127.0.0.1:1")
    executors, at_once = {"process": Unheard(FakeMachine())}, AgentLimits().probe_starts_max
    runner = TaskComponents(settings, AgentLimits(), executors, NoDisk(), ReportBuffer(), VirtualClock()).runner
    await runner.recover((), incarnation=1)
    for task_id in (*(f"t{number}" for number in range(2 * at_once)), "last"):
        runner.assign(build_probed(task_id, readiness_probe=exec_probe("exit", "0")))
    await eventually(lambda: runner.tasks["last"].ready)
    assert not runner.tasks["t0"].ready
    runner.detach()


@virtually
async def test_a_task_that_waits_for_its_executor_is_not_retried_and_reported_repeatedly() -> None:
    settings = AgentSettings(node_id="n1", advertise_address="127.0.0.1:1")
    runner = TaskComponents(settings, AgentLimits(), {}, NoDisk(), ReportBuffer(), VirtualClock()).runner
    await runner.recover((), incarnation=1, awaited={"docker"})
    runner.assign(build_task("t1"))
    await asyncio.sleep(3600)
    waiting = runner.tasks["t1"]
    assert (waiting.state, waiting.attempt) == (TaskState.BACKOFF, 1)
    await runner.add_executor(HeldUp(FakeMachine()))
    await eventually(lambda: runner.tasks["t1"].attempt == 2)
    runner.detach()


@virtually
async def test_a_reserved_port_is_not_chosen() -> None:
    limits = AgentLimits()

    class Reserving(TaskHooks):
        def list_reserved_ports(self) -> set[int]:
            return set(range(limits.port_lowest, limits.port_highest + 1))

    settings = AgentSettings(node_id="n1", advertise_address="127.0.0.1:1")
    executors, task = {"docker": HeldUp(FakeMachine())}, build_task("last")
    runner = TaskComponents(
        settings, limits, executors, NoDisk(), ReportBuffer(), VirtualClock(), hooks=Reserving()
    ).runner
    await runner.recover((), incarnation=1)
    runner.assign(replace(task, spec=replace(task.spec, ports=(Port(name="http"),))))
    await eventually(lambda: "cannot find a free host port" in runner.tasks["last"].message)
