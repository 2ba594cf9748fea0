"""If an executor becomes available after the agent starts, its tasks wait, are adopted, and never run twice."""

from __future__ import annotations

from pathlib import Path

import pytest

from cloudless.core.model import ExecutorKind, TaskState
from cloudless.core.tasks.state_machine_types import LocalTask
from tests.harness.fake_executor import FakeMachine
from tests.unit.agent.late_executor_fixtures import build_task, living
from tests.waiting import until


async def one_life(root: Path, machine: FakeMachine, *task_ids: str) -> list[LocalTask]:
    """Let an agent start the tasks and crash; return what is in its journal."""
    async with living(root, machine) as world:
        await world.runner.add_executor(world.docker)
        for task_id in task_ids:
            world.runner.assign(build_task(task_id))
        await until(lambda: all(world.state(task_id) is TaskState.RUNNING for task_id in task_ids))
        return list(world.runner.tasks.values())


@pytest.mark.extended
async def test_tasks_of_an_executor_that_is_late_are_unknown_and_then_found_again(tmp_path: Path) -> None:
    machine = FakeMachine()
    tasks = await one_life(tmp_path, machine, "t1", "t2")
    machine.end("t2", 1, exit_code=3)
    async with living(tmp_path, machine, *tasks) as world:
        await until(lambda: "state unknown" in world.told("t1").message)
        assert (world.state("t1"), world.state("t2"), machine.starts) == (TaskState.RUNNING, TaskState.RUNNING, 2)
        await world.runner.add_executor(world.docker)
        await until(lambda: world.told("t1").message == "" and world.state("t2") is not TaskState.RUNNING)
        assert world.state("t1") is TaskState.RUNNING
        assert world.told("t1").attempt == 1
        await until(lambda: world.told("t2").attempt == 2 and world.state("t2") is TaskState.RUNNING)
        assert machine.starts == 3


@pytest.mark.extended
async def test_a_task_that_came_first_waits_for_its_executor_without_counting_restarts(tmp_path: Path) -> None:
    machine = FakeMachine()
    async with living(tmp_path, machine) as world:
        world.runner.assign(build_task("t1"))
        world.runner.assign(build_task("p1", ExecutorKind.PROCESS))
        await until(lambda: world.state("t1") is TaskState.BACKOFF and world.state("p1") is TaskState.RUNNING)
        assert "waiting for the docker executor to become available on this node" in world.told("t1").message
        assert world.runner.tasks["t1"].retries == 0
        await world.runner.add_executor(world.docker)
        await until(lambda: world.state("t1") is TaskState.RUNNING)


async def test_orphans_of_a_late_executor_are_stopped_once_the_complete_list_is_known(tmp_path: Path) -> None:
    machine = FakeMachine()
    await one_life(tmp_path / "lost", machine, "listed", "unreadable", "stray")
    async with living(tmp_path / "new", machine) as world:
        world.runner.assign(build_task("p1", ExecutorKind.PROCESS))
        world.runner.unassign_others({"p1", "unreadable"})
        await world.runner.add_executor(world.docker)
        await until(lambda: ("stray", 1) not in machine.attempts and ("listed", 1) not in machine.attempts)
        assert machine.attempts["unreadable", 1].instance.running


async def test_a_task_whose_journal_was_lost_adopts_the_container_of_a_late_executor(tmp_path: Path) -> None:
    machine = FakeMachine()
    await one_life(tmp_path / "lost", machine, "t1")
    async with living(tmp_path / "new", machine) as world:
        await world.runner.add_executor(world.docker)
        world.runner.assign(build_task("t1"))
        await until(lambda: world.runner.tasks["t1"].state is TaskState.RUNNING)
        assert machine.starts == 1


async def test_a_removed_task_is_not_forgotten_before_its_executor_could_be_asked(tmp_path: Path) -> None:
    machine = FakeMachine()
    tasks = await one_life(tmp_path, machine, "t1")
    async with living(tmp_path, machine, *tasks) as world:
        world.runner.unassign("t1")
        await until(lambda: world.state("t1") is TaskState.STOPPING)
        assert machine.attempts["t1", 1].instance.running
        await world.runner.add_executor(world.docker)
        await until(lambda: "t1" not in world.runner.tasks)
        assert machine.attempts == {}
