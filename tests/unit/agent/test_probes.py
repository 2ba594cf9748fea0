"""Probes of an agent's tasks, tried on a fake machine and real sockets: nobody waits for another, nothing is left."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from cloudless.adapters.clock_and_ids import SystemClock
from cloudless.agent.config import AgentLimits
from cloudless.agent.state.journal import Journal
from cloudless.agent.tasks.components import TaskComponents
from cloudless.agent.tasks.probes import STALL_THRESHOLD_S
from cloudless.agent.tasks.report_buffer import ReportBuffer
from cloudless.core.model import (
    Port,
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
from tests.harness.fake_executor import FakeExecution, FakeExecutor, FakeMachine
from tests.harness.fleet.agent import ForgetfulJournal
from tests.harness.virtual_time import VirtualClock, eventually, freeze, is_time_virtual, virtually
from tests.waiting import DEADLINE_S, NEVER_S, until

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


async def test_a_task_is_ready_while_its_port_answers(tmp_path: Path) -> None:
    async with living(tmp_path, FakeMachine()) as world:
        world.runner.assign(build_task(ports=(Port(name="http"),), readiness_probe=tcp_probe()))
        await until(lambda: "not ready" in world.task().message)
        assert (
            world.task().message
            == f"not ready: cannot connect to port {world.task().ports['http']}: connection refused"
        )
        server = await listen(world.task().ports["http"])
        await until(lambda: world.task().ready)
        assert world.task().message == ""
        server.close()
        await until(lambda: not world.task().ready)
        assert (world.task().attempt, world.runs()) == (1, True), "readiness ends nothing"


async def test_a_task_that_listens_soon_is_ready_long_before_the_second_period(tmp_path: Path) -> None:
    async with living(tmp_path, FakeMachine()) as world:
        world.runner.assign(build_task(ports=(Port(name="http"),), readiness_probe=tcp_probe(period_s=600.0)))
        await until(lambda: "not ready" in world.task().message)
        server = await listen(world.task().ports["http"])
        await until(lambda: world.task().ready)
        server.close()


@virtually
async def test_a_liveness_failure_restarts_the_task_after_its_backoff_and_reports_why(tmp_path: Path) -> None:
    async with living(tmp_path, FakeMachine()) as world:
        probe = exec_probe("say", "broken", failure_threshold=2)
        world.runner.assign(build_task(liveness_probe=replace(probe, command=("exit", "9"))))
        await eventually(lambda: world.task().state is TaskState.BACKOFF)
        why = "the liveness probe failed 2 times in a row: exit exited with code 9"
        assert world.task().message == f"{why}; the task restarts in 0.1 s (restart 1)"
        await eventually(lambda: world.task().attempt == 2 and world.runs())
        await eventually(lambda: world.task().attempt == 3 and world.runs())
        assert world.task().probe_failures == 2
        assert world.machine.starts == 3


@virtually
async def test_a_probe_that_hangs_fails_at_its_timeout_and_leaves_nothing(tmp_path: Path) -> None:
    async with living(tmp_path, FakeMachine()) as world:
        probe = exec_probe("hang", timeout_s=2.0, period_s=60.0, failure_threshold=2)
        world.runner.assign(build_task("live", liveness_probe=probe))
        await eventually(lambda: world.machine.executions == 1)
        assert await eventually(lambda: world.machine.executions == 0) == pytest.approx(2.0, abs=0.02)
        world.runner.assign(build_task(readiness_probe=probe))
        await eventually(lambda: world.task().message == "not ready: the command hang did not finish within 2 s")
        await eventually(lambda: world.machine.executions == 1)
    await asyncio.sleep(0)
    assert world.machine.executions == 0


async def test_two_hundred_tasks_are_probed_while_one_of_each_kind_hangs(tmp_path: Path) -> None:
    async with living(tmp_path, FakeMachine()) as world:
        for number in range(10):
            world.runner.assign(build_task(f"slow{number}", readiness_probe=exec_probe("hang", timeout_s=NEVER_S)))
        await until(lambda: world.machine.executions == 10)
        for number in range(200):
            world.runner.assign(build_task(f"t{number}", readiness_probe=exec_probe("exit", "0")))
        await until(lambda: sum(world.task(f"t{n}").state is RUNNING for n in range(200)) == 200)
        await until(lambda: all(world.task(f"t{n}").ready for n in range(200)))
        assert not any(world.task(f"slow{n}").ready for n in range(10))
    await until(lambda: world.machine.executions == 0)


@virtually
async def test_a_command_that_ends_in_time_passes_though_its_exit_code_comes_late(tmp_path: Path, monkeypatch) -> None:
    probe = exec_probe("exit", "0", timeout_s=1.0, failure_threshold=1)

    async def wait(self: FakeExecution) -> int:
        await asyncio.sleep(probe.timeout_s + 0.2)
        return 0

    monkeypatch.setattr(FakeExecution, "wait", wait)
    async with living(tmp_path, FakeMachine()) as world:
        world.runner.assign(build_task(readiness_probe=probe))
        await eventually(lambda: world.task().ready or world.task().message.startswith("not ready: exit"))
        assert world.task().ready


@virtually
async def test_an_executor_that_is_away_says_nothing_of_its_tasks(tmp_path: Path) -> None:
    async with living(tmp_path, FakeMachine()) as world:
        probe = exec_probe("exit", "0", period_s=0.02, failure_threshold=1)
        world.runner.assign(build_task(readiness_probe=probe, liveness_probe=probe))
        await eventually(lambda: world.task().ready)
        world.executor.away = True
        before = world.task()
        for _ in range(50):
            await asyncio.sleep(0.005)
        assert world.task() == before


@pytest.mark.parametrize("passes", [True, False])
@virtually
async def test_a_task_found_again_keeps_its_readiness_until_its_probe_has_settled(tmp_path: Path, passes: bool) -> None:
    machine = FakeMachine()
    probe = exec_probe("exit", "0", failure_threshold=3)
    async with living(tmp_path, machine) as world:
        world.runner.assign(build_task(readiness_probe=probe))
        await eventually(lambda: world.task().ready)
        (journaled,) = world.runner.tasks.values()
    if not passes:
        failing = replace(journaled.desired.spec, readiness_probe=replace(probe, command=("exit", "1")))
        journaled = replace(journaled, desired=replace(journaled.desired, spec=failing))
    async with living(tmp_path, machine, journaled) as world:
        assert world.task().ready
        await eventually(lambda: world.task().ready is passes)
        if passes:
            reports = world.task().sequence
            await eventually(lambda: world.task().attempt_started_s > 0)
            for _ in range(50):
                await asyncio.sleep(0.005)
            assert world.task().sequence <= reports + 1, "nothing to report but that it was found"
        assert (world.task().attempt, machine.starts) == (1, 1)


async def test_what_is_stopped_is_asked_no_more(tmp_path: Path) -> None:
    async with living(tmp_path, FakeMachine()) as world:
        world.runner.assign(build_task(command=("stubborn",), readiness_probe=exec_probe("hang", timeout_s=NEVER_S)))
        await until(lambda: world.machine.executions == 1)
        world.runner.unassign("t1")
        await until(lambda: world.machine.executions == 0)
        await until(lambda: "t1" not in world.runner.tasks)


@virtually
async def test_an_agent_that_was_held_up_does_not_blame_the_task(tmp_path: Path) -> None:
    async with living(tmp_path, FakeMachine()) as world:
        probe = exec_probe("hang", timeout_s=0.3, period_s=60.0, failure_threshold=1)
        world.runner.assign(build_task(liveness_probe=probe))
        await eventually(lambda: world.machine.executions == 1)
        freeze(STALL_THRESHOLD_S + 1.0)
        await eventually(lambda: world.machine.executions == 0)
        await asyncio.sleep(0.05)
        assert (world.runs(), world.task().probe_failures) == (True, 0)
