"""An agent that shall no longer use its Docker engine, while tasks of it run there. The engine is scripted."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import docker  # noqa: F401 - so that no call's time goes into loading it
import pytest

from cloudless.adapters.clock_and_ids import SystemClock
from cloudless.agent.config import AgentLimits
from cloudless.agent.state.journal import Journal
from cloudless.agent.tasks.components import TaskComponents
from cloudless.agent.tasks.docker_monitor import DockerMonitor
from cloudless.agent.tasks.report_buffer import ReportBuffer
from cloudless.agent.tasks.runner import TaskRunner
from cloudless.core.model import ExecutorKind, TaskState
from cloudless.core.tasks.state_machine_types import LocalTask
from cloudless.settings import AgentSettings
from tests.harness.fake_executor import FakeExecutor
from tests.unit.adapters.docker.scripted_engine import serving
from tests.unit.agent.late_executor_fixtures import build_task
from tests.waiting import until


@asynccontextmanager
async def turned_off(
    root: Path, host: str, *tasks: LocalTask, use: str = "false"
) -> AsyncIterator[tuple[TaskRunner, DockerMonitor]]:
    """Start an agent that has `tasks` in its journal, with Docker disabled unless `use` enables it."""
    settings = AgentSettings(node_id="n1", docker=use, docker_host=host)
    journal = Journal(root, threads_max=1)
    runner = TaskComponents(
        settings, AgentLimits(), {"process": FakeExecutor()}, journal, ReportBuffer(), SystemClock()
    ).runner
    supply = DockerMonitor(settings, "a1", runner, lambda: None)
    await runner.recover(tasks, incarnation=1, awaited=await supply.find_pending_executors(tasks))
    await supply.connect_at_startup()
    running = asyncio.create_task(supply.run())
    try:
        yield runner, supply
    finally:
        runner.detach()
        running.cancel()
        await asyncio.gather(running, return_exceptions=True)
        journal.close()


@pytest.mark.parametrize("there", [True, False])
async def test_tasks_are_looked_after_where_they_are_or_gone_with_their_engine(tmp_path: Path, there: bool) -> None:
    left = LocalTask(desired=build_task("t1"), state=TaskState.RUNNING, attempt=1)
    async with serving() as scripted:
        scripted.add("t1")
        if not there:
            await scripted.stop()
        async with turned_off(tmp_path, scripted.host, left) as (runner, supply):
            if there:
                await until(lambda: runner.tasks["t1"].pid == 7)
                assert runner.tasks["t1"].state is TaskState.RUNNING
            else:
                await until(lambda: runner.tasks["t1"].state is not TaskState.RUNNING)
            assert not supply.offered, "no other tasks are taken for it"


async def test_an_engine_without_tasks_is_not_even_asked(tmp_path: Path) -> None:
    other = LocalTask(desired=build_task("p1", ExecutorKind.PROCESS), state=TaskState.RUNNING, attempt=1)
    async with serving() as scripted, turned_off(tmp_path, scripted.host, other) as (runner, _):
        await until(lambda: runner.tasks["p1"].state is not TaskState.RUNNING)
        assert scripted.connections == 0


@pytest.mark.extended
async def test_a_runtime_added_by_an_engine_restart_is_reported(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    async with serving() as scripted:
        scripted.more = {"info": {"Runtimes": {"runc": {}}}}
        async with turned_off(tmp_path, scripted.host, use="true") as (_, supply):
            assert not supply.engine_info.nvidia
            await scripted.stop()
            await until(lambda: supply._engine is not None and supply._engine.connection_error)
            scripted.more = {"info": {"Runtimes": {"runc": {}, "nvidia": {}}}}
            await scripted.start()
            await until(lambda: supply.engine_info.nvidia)


@pytest.mark.extended
async def test_an_engine_restart_between_two_probes_is_noticed(tmp_path: Path) -> None:
    async with serving() as scripted:
        scripted.more = {"info": {"DockerRootDir": "/var/snap/docker/common/var-lib-docker"}}
        async with turned_off(tmp_path, scripted.host, use="true") as (_, supply):
            await until(lambda: supply.engine_info.snap and any("/events" in path for path in scripted.asked))
            scripted.more = {"info": {"DockerRootDir": "/var/lib/docker"}}
            for writer in scripted._writers:  # with socket activation, new connections succeed throughout
                writer.transport.abort()
            await until(lambda: not supply.engine_info.snap)
