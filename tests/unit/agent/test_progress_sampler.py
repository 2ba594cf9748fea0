"""The samples and the health checks of a starting task are timed so that the checks do not hide a migration."""

import asyncio
from contextlib import aclosing
from pathlib import Path

import pytest

from cloudless.agent.tasks.probes import CheckResult, Prober
from cloudless.agent.tasks.progress_sampler import ProgressSampler
from cloudless.core.model import TaskState
from cloudless.core.tasks.migration_progress import Sample, Write
from cloudless.core.tasks.probes import ProbeAnswer
from cloudless.core.tasks.state_machine_types import LocalTask
from tests.harness.virtual_time import VirtualClock, running, virtually
from tests.unit.agent.probes_fixtures import build_task, exec_probe

OBSERVED_S = 120
SHORTEST_DEADLINE_S = 15


class Application:
    """A server that fails its health checks, and has one data file."""

    def __init__(self, monkeypatch, *, check_s, sample_s=0.0, check_writes_after_s=None):
        self._clock = VirtualClock()
        self._check_s, self._sample_s, self._check_writes_after_s = check_s, sample_s, check_writes_after_s
        self._writes = []
        monkeypatch.setattr(Prober, "_check_unless_suspended", self._check)
        monkeypatch.setattr(asyncio, "to_thread", self._sample)

    def _write(self):
        self._writes = [Write("/data/app.db", 8192, self._clock.monotonic_s())]

    async def _check(self, *_):
        if self._check_writes_after_s is not None:
            asyncio.get_running_loop().call_later(self._check_writes_after_s, self._write)
        await asyncio.sleep(self._check_s)
        return CheckResult(ProbeAnswer.FAILURE)

    async def _sample(self, *_):
        await asyncio.sleep(self._sample_s)
        writes, self._writes = self._writes, []
        return Sample(self._clock.monotonic_s(), writes, is_listening=True)

    async def migrate(self, delay_s, period_s):
        await asyncio.sleep(delay_s)
        while True:
            self._write()
            await asyncio.sleep(period_s)

    async def observe(self, interval_s, *, has_liveness_probe=False):
        """Return whether the task counts as working, for each sample at which a deadline could expire."""
        probe, started_s = exec_probe("check", period_s=interval_s, timeout_s=30), self._clock.monotonic_s()
        desired = build_task(readiness_probe=probe, liveness_probe=probe if has_liveness_probe else None)
        task = LocalTask(desired=desired, state=TaskState.RUNNING, ready=False, attempt_started_s=started_s)
        prober = Prober(self._clock, 1, lambda _: None, lambda *_: None, asyncio.create_task)
        prober.update(task)
        sampler, results = ProgressSampler(self._clock, {task.id: task}, Path(), prober, task.id, ()), []
        async with aclosing(sampler.follow()) as samples:
            while (age_s := self._clock.monotonic_s() - started_s) < OBSERVED_S:
                progress = await anext(samples)
                if age_s >= SHORTEST_DEADLINE_S:
                    results.append(progress.is_working)
        prober.close()
        return results


@pytest.mark.parametrize("has_liveness_probe", [False, True])
@pytest.mark.parametrize(("interval_s", "check_s"), [(1, 0.05), (1, 0.5), (1, 0.9), (2, 0.9), (2, 1), (30, 2)])
@pytest.mark.parametrize("delay_s", [0.03, 0.4, 0.8])
@virtually
async def test_checks_do_not_hide_a_write_per_second(monkeypatch, delay_s, interval_s, check_s, has_liveness_probe):
    application = Application(monkeypatch, check_s=check_s)
    async with running(application.migrate(delay_s, period_s=1)):
        assert set(await application.observe(interval_s, has_liveness_probe=has_liveness_probe)) == {True}


@pytest.mark.parametrize(
    ("check_s", "writes_after_s", "sample_s"), [(0.05, 0.04, 0), (0.9, 0.8, 0), (4, 0.1, 0), (0.5, 0.05, 0.3)]
)
@pytest.mark.parametrize("interval_s", [1, 30])
@virtually
async def test_the_writes_of_the_checks_are_no_progress(monkeypatch, interval_s, check_s, writes_after_s, sample_s):
    application = Application(monkeypatch, check_s=check_s, sample_s=sample_s, check_writes_after_s=writes_after_s)
    assert set(await application.observe(interval_s)) == {False}
