"""The agent fetches the image of a replacement while the old task runs, and reports the result with that task."""

import asyncio
from contextlib import asynccontextmanager
from dataclasses import replace

from cloudless.agent.config import AgentLimits
from cloudless.agent.state.journal import _from_entry, _to_entry
from cloudless.agent.tasks.components import TaskComponents
from cloudless.agent.tasks.report_buffer import ReportBuffer
from cloudless.core.model import Desired, ExecutorKind, ImagePullPolicy, PrefetchRequest, PrefetchStatus, TaskState
from cloudless.errors import ImageMissing, TemporaryError
from cloudless.settings import AgentSettings
from tests.harness.fake_executor import FakeExecutor, FakeMachine
from tests.harness.virtual_time import VirtualClock, eventually, virtually
from tests.unit.agent.probes_fixtures import build_task
from tests.unit.agent.writer_guard_fixtures import Journal

ALWAYS = ImagePullPolicy.ALWAYS
REQUEST = PrefetchRequest(revision=7, generation=2, image="web:2", image_pull_policy=ALWAYS)
OLD = replace(build_task("old", executor=ExecutorKind.DOCKER, image="web:1"), task_generation=1)
PULL_S = 0.25


class Node(FakeExecutor):
    """An agent and its Docker engine. Each pull takes `PULL_S`, and then raises `error` if it is set."""

    name = "docker"

    def __init__(self):
        super().__init__(FakeMachine(VirtualClock()))
        self.pulls, self.error, self.runner = [], None, None

    async def prepare(self, request):
        if request.spec.image_pull_policy is ALWAYS:
            self.runner.set_note(request.task_id, request.attempt, "pulling")
            await asyncio.sleep(PULL_S)
            self.pulls.append(request.spec.image)
            if self.error:
                raise self.error

    async def boot(self):
        journal = [_from_entry(task.id, _to_entry(task)) for task in self.runner.tasks.values()] if self.runner else []
        settings, self.reports = AgentSettings(node_id="n1", advertise_address="127.0.0.1:1"), ReportBuffer()
        self.runner = TaskComponents(
            settings, AgentLimits(), {"docker": self}, Journal(), self.reports, VirtualClock()
        ).runner
        await self.runner.recover(journal, incarnation=1)

    @property
    def status(self):
        (report,) = (report for report in self.reports.all() if report.task_id == "old")
        assert (report.state, report.message) == (TaskState.RUNNING, "")
        return report.prefetch


@asynccontextmanager
async def prefetching(error=None):
    node = Node()
    await node.boot()
    node.runner.assign(OLD)
    await eventually(lambda: node.runner.tasks["old"].state is TaskState.RUNNING)
    node.error = error
    node.runner.assign(replace(OLD, prefetch=REQUEST))
    await asyncio.sleep(PULL_S / 2)
    try:
        yield node
    finally:
        node.runner.detach()


@virtually
async def test_the_replacement_uses_the_prefetched_image_and_a_later_task_pulls_again():
    async with prefetching() as node:
        assert node.status == PrefetchStatus(revision=7, message="pulling")
        await asyncio.sleep(1)
        assert node.status == PrefetchStatus(revision=7, done=True)
        node.runner.assign(replace(OLD, prefetch=REQUEST, desired=Desired.STOPPED))
        spec = replace(OLD.spec, image="web:2", image_pull_policy=ALWAYS)
        for task_id, generation, pulls in (("first", 2, 1), ("second", 2, 2), ("third", 3, 3)):
            node.runner.assign(replace(OLD, id=task_id, task_generation=generation, spec=spec))
            await asyncio.sleep(1)
            assert (node.runner.tasks[task_id].state, len(node.pulls)) == (TaskState.RUNNING, pulls)


@virtually
async def test_a_missing_image_fails_at_once_and_is_retried_with_backoff_until_it_appears():
    async with prefetching(ImageMissing("no such image")) as node:
        await asyncio.sleep(PULL_S)
        assert node.status == PrefetchStatus(revision=7, failed=True, message="no such image")
        await asyncio.sleep(200)
        assert (len(node.pulls), node.status.message) == (9, "no such image")
        node.error = None
        await asyncio.sleep(61)
        assert node.status == PrefetchStatus(revision=7, done=True)


@virtually
async def test_a_temporary_error_is_a_failure_only_if_it_persists():
    async with prefetching(TemporaryError("timeout")) as node:
        await asyncio.sleep(5)
        assert node.status == PrefetchStatus(revision=7, message="timeout")
        await asyncio.sleep(5)
        assert node.status == PrefetchStatus(revision=7, failed=True, message="timeout")


@virtually
async def test_a_newer_request_or_a_stop_cancels_the_fetch():
    async with prefetching() as node:
        node.runner.assign(replace(OLD, prefetch=replace(REQUEST, revision=8, image="web:3")))
        await asyncio.sleep(1)
        assert (node.pulls, node.status) == (["web:3"], PrefetchStatus(revision=8, done=True))
    async with prefetching() as node:
        node.runner.assign(replace(OLD, prefetch=REQUEST, desired=Desired.STOPPED))
        await asyncio.sleep(1)
        assert node.pulls == []


@virtually
async def test_a_restarted_agent_repeats_the_fetch():
    async with prefetching() as node:
        node.runner.detach()
        await node.boot()
        await asyncio.sleep(1)
        assert (node.pulls, node.status) == (["web:2"], PrefetchStatus(revision=7, done=True))
