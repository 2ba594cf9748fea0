"""A starting task becomes ready shortly after its port opens, and is not watched afterward."""

import asyncio
from dataclasses import replace

import pytest

from cloudless.agent.tasks import port_checks
from cloudless.agent.tasks.probes import Prober, ProbeTarget
from cloudless.core.model import ExecutorKind, Port, TaskState
from cloudless.core.tasks.probes import PORT_WATCH_MAX_S
from cloudless.core.tasks.readiness_budget import CLOSED_PORT_S
from cloudless.core.tasks.state_machine_types import LocalTask
from tests.harness.virtual_time import VirtualClock, virtually
from tests.unit.agent.probes_fixtures import build_task, tcp_probe


class StartingTask:
    """A task whose port opens after `start_s`. `looks_s` has the times at which the agent looked at the port."""

    def __init__(self, monkeypatch, executor, start_s):
        self.clock, self.start_s = VirtualClock(), start_s
        self.started_s = self.clock.monotonic_s()
        self.looks_s, self.results = [], []
        monkeypatch.setattr(asyncio, "to_thread", self.call_directly)
        monkeypatch.setattr(port_checks, "_list_tcp_ports", lambda pid: ({80} if self.is_open() else set(), set()))
        monkeypatch.setattr(port_checks, "accepts_connection", self.connect)
        probe = tcp_probe(period_s=10.0, required_ports=("http",))
        desired = build_task(executor=executor, ports=(Port(name="http", container_port=80),), readiness_probe=probe)
        task = LocalTask(
            desired=desired, state=TaskState.RUNNING, attempt=1, attempt_started_s=self.started_s, ports={"http": 80}
        )
        task = replace(task, ready=False)
        target = ProbeTarget("127.0.0.1", None, None)
        self.prober = Prober(self.clock, 1, lambda _: target, self.record, asyncio.create_task)
        self.prober.update(task)

    @property
    def age_s(self):
        return self.clock.monotonic_s() - self.started_s

    def is_open(self):
        self.looks_s.append(self.age_s)
        return self.age_s >= self.start_s

    def record(self, task_id, event):
        self.results.append((self.age_s, event))

    async def call_directly(self, function, *arguments):
        return function(*arguments)

    async def connect(self, host, port, close_wait_s, has_arrived=None):
        if not self.is_open():
            return False
        await self.clock.sleep(close_wait_s)
        return True

    async def run(self, duration_s):
        await self.clock.sleep(duration_s)
        self.prober.close()


@virtually
@pytest.mark.parametrize("executor", [ExecutorKind.DOCKER, ExecutorKind.PROCESS])
@pytest.mark.parametrize("start_s", [0.01, 5.01, 5.55, 25.01, 25.93])
async def test_the_check_adds_at_most_a_quarter_of_a_second(monkeypatch, executor, start_s):
    task = StartingTask(monkeypatch, executor, start_s)
    await task.run(60)
    ready_s = next(age_s for age_s, event in task.results if event.passed)
    assert start_s <= ready_s <= start_s + 0.25
    assert max(task.looks_s) <= ready_s


@virtually
async def test_a_port_that_never_opens_keeps_its_deadline_and_is_not_watched_forever(monkeypatch):
    task = StartingTask(monkeypatch, ExecutorKind.DOCKER, start_s=10_000)
    await task.run(400)
    failed_s = next(age_s for age_s, event in task.results if event.failure)
    assert CLOSED_PORT_S <= failed_s <= CLOSED_PORT_S + 10
    late_looks_s = {look_s for look_s in task.looks_s if look_s > PORT_WATCH_MAX_S}
    assert len(late_looks_s) == (400 - PORT_WATCH_MAX_S) / 10
