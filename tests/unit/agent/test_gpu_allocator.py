"""One task at a time has a GPU, whatever becomes of the agent."""

import asyncio
from contextlib import asynccontextmanager
from dataclasses import replace

from cloudless.adapters.clock_and_ids import SystemClock
from cloudless.agent.config import AgentLimits
from cloudless.agent.state.journal import Journal
from cloudless.agent.tasks.components import TaskComponents
from cloudless.agent.tasks.report_buffer import ReportBuffer
from cloudless.core.model import Desired, Resources, TaskState
from cloudless.core.tasks.gpus import Gpu, GpuVendor
from cloudless.settings import AgentSettings
from tests.harness.fake_executor import FakeExecutor, FakeMachine
from tests.unit.agent.probes_fixtures import build_task
from tests.waiting import until

FIRST, SECOND = (Gpu(name, GpuVendor.NVIDIA) for name in ("GPU-a", "GPU-b"))


class Recording(FakeExecutor):
    """Remembers what tasks were started with."""

    def __init__(self, machine):
        super().__init__(machine)
        self.given = {}

    async def start(self, request):
        self.given[request.task_id] = request
        return await super().start(request)


def build(task_id, gpus=1, **spec):
    return build_task(task_id, requests=Resources(gpus=gpus), **{"gives_gpus": True, **spec})


@asynccontextmanager
async def living(root, machine, tasks=(), there=(FIRST, SECOND)):
    """Run an agent; `machine` and the files in `root` outlive it."""
    executor, journal, reports = Recording(machine), Journal(root, threads_max=2), ReportBuffer()
    settings = AgentSettings(node_id="n1", advertise_address="127.0.0.1:1", data_dir=root)
    limits = AgentLimits(blocker_retry_s=0.05)
    runner = TaskComponents(
        settings, limits, {"process": executor}, journal, reports, SystemClock(), find_gpus=lambda: there
    ).runner
    await runner.recover(tasks, incarnation=1)
    runner.told = lambda: {report.task_id: report.gpus for report in reports.all()}
    running = asyncio.create_task(runner.run())
    yield runner, executor.given
    runner.detach()
    running.cancel()
    await asyncio.gather(running, return_exceptions=True)
    journal.close()


def runs(runner, *task_ids):
    return all(runner.tasks[task_id].state is TaskState.RUNNING for task_id in task_ids)


async def test_each_task_has_its_own_and_the_next_waits_for_one(tmp_path):
    async with living(tmp_path, FakeMachine()) as (runner, given):
        for task_id in ("t1", "t2"):
            runner.assign(build(task_id))
            await until(lambda: runs(runner, task_id))  # noqa: B023
        assert [given[task_id].env["CUDA_VISIBLE_DEVICES"] for task_id in ("t1", "t2")] == ["GPU-a", "GPU-b"]
        runner.assign(build("t3"))
        await until(
            lambda: (
                runner.tasks["t3"].message
                == "waiting for free GPUs: the task needs 1, but only 0 of the node's 2 GPUs are free"
            )
        )
        runner.assign(replace(build("t1"), desired=Desired.STOPPED))
        await until(lambda: runs(runner, "t3"))
        assert given["t3"].gpus == (FIRST,)
        assert runner.told() == {"t1": (), "t2": ("GPU-b",), "t3": ("GPU-a",)}


async def test_a_restarted_agent_restores_gpu_allocations(tmp_path):
    machine = FakeMachine()
    async with living(tmp_path, machine) as (runner, _):
        runner.assign(build("t1"))
        await until(lambda: runs(runner, "t1"))
        tasks = list(runner.tasks.values())
    async with living(tmp_path, machine, tasks) as (runner, given):
        assert runner.told() == {"t1": ("GPU-a",)}
        runner.assign(build("t2"))
        await until(lambda: runs(runner, "t2"))
        assert given["t2"].gpus == (SECOND,)
    (tmp_path / "gpus.json").write_text("{")
    async with living(tmp_path, machine, tasks) as (runner, given):
        runner.assign(build("t3"))
        await until(
            lambda: (
                "task t1 to stop because the agent cannot determine which GPUs that task uses"
                in runner.tasks["t3"].message
            )
        )
        machine.end("t1", 1)
        await until(lambda: runs(runner, "t3"))


async def test_a_task_of_before_only_counts_them(tmp_path):
    async with living(tmp_path, FakeMachine(), there=()) as (runner, given):
        runner.assign(build("t1", gives_gpus=False))
        await until(lambda: runs(runner, "t1"))
        assert "CUDA_VISIBLE_DEVICES" not in given["t1"].env


async def test_what_a_task_had_is_free_once_it_is_gone(tmp_path):
    async with living(tmp_path, FakeMachine(), there=(FIRST,)) as (runner, given):
        runner.assign(build("t1"))
        runner.unassign_others({"t1"})  # a complete list, as each session begins with
        await until(lambda: runs(runner, "t1"))
        runner.unassign("t1")
        await until(lambda: "t1" not in runner.tasks)
        runner.assign(build("t2"))
        await until(lambda: runs(runner, "t2"))
        assert given["t2"].gpus == (FIRST,)


async def test_the_first_is_left_to_a_task_of_before_which_uses_that_one(tmp_path):
    async with living(tmp_path, FakeMachine()) as (runner, given):
        runner.assign(build("t1", gives_gpus=False))
        await until(lambda: runs(runner, "t1"))
        runner.assign(build("t2"))
        await until(lambda: runs(runner, "t2"))
        assert given["t2"].gpus == (SECOND,)
