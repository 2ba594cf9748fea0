"""The agent observes only the tasks that may be migrating, and reports their progress."""

import asyncio
from dataclasses import replace
from functools import partial

import pytest

from cloudless.agent.tasks import progress_watch
from cloudless.agent.tasks.components import TaskComponents
from cloudless.agent.tasks.progress_sampler import ProgressSampler
from cloudless.core.model import Port, TaskProgress
from tests.harness.fake_executor import FakeMachine
from tests.unit.agent import probes_fixtures
from tests.unit.agent.probes_fixtures import build_task, listen, living, tcp_probe
from tests.waiting import until

STARTING = {"ports": (Port(name="http"),), "readiness_probe": tcp_probe()}


@pytest.fixture
def samples(monkeypatch):
    """A queue with the results of the samples."""
    queue = asyncio.Queue()

    async def follow(_):
        while True:
            yield await queue.get()

    monkeypatch.setattr(ProgressSampler, "follow", follow)
    monkeypatch.setattr(progress_watch, "FIRST_SAMPLE_S", 0)
    monkeypatch.setattr(probes_fixtures, "TaskComponents", partial(TaskComponents, observes_progress=True))
    return queue


def record_reports(world, monkeypatch):
    reports = []
    monkeypatch.setattr(type(world.reports), "put", lambda _, report: reports.append(report.progress))
    return reports


async def test_a_starting_task_is_observed_until_it_is_ready(tmp_path, samples, monkeypatch):
    async with living(tmp_path, FakeMachine()) as world:
        reports = record_reports(world, monkeypatch)
        world.runner.assign(build_task(**STARTING))
        await until(lambda: TaskProgress.MEASURING in reports)
        samples.put_nowait(TaskProgress.VOLUME)
        await until(lambda: reports[-1] is TaskProgress.VOLUME)
        async with await listen(world.task().ports["http"]):
            await until(lambda: reports[-1] is TaskProgress.FINISHED)


@pytest.mark.parametrize(("step", "expected"), [(0, TaskProgress.NONE), (1, TaskProgress.MEASURING)])
async def test_a_ready_task_is_observed_only_if_it_is_a_step(tmp_path, samples, step, expected):
    async with living(tmp_path, FakeMachine()) as world:
        world.runner.assign(replace(build_task(), step=step))
        await until(world.runs)
        assert world.runner.progress.find(world.task()) is expected


async def test_the_first_report_after_a_restart_of_the_agent_is_not_a_lack_of_progress(tmp_path, samples, monkeypatch):
    machine = FakeMachine()
    async with living(tmp_path, machine) as world:
        reports = record_reports(world, monkeypatch)
        world.runner.assign(build_task(**STARTING))
        await until(lambda: world.task().readiness_failure)
    reports.clear()
    async with living(tmp_path, machine, world.task()):
        assert set(reports) == {TaskProgress.MEASURING}


async def test_a_liveness_probe_does_not_stop_a_task_that_is_working(tmp_path, samples):
    samples.put_nowait(TaskProgress.DATABASE)
    async with living(tmp_path, FakeMachine()) as world:
        world.runner.assign(build_task(**STARTING, liveness_probe=tcp_probe(failure_threshold=5)))
        await until(lambda: world.runner.probes.results.total() >= 20)
        assert not world.task().probe_failures
        samples.put_nowait(TaskProgress.NONE)
        await until(lambda: world.task().probe_failures)
