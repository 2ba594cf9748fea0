"""Test that the benchmarks still run, at sizes that say nothing about speed."""

from __future__ import annotations

import pytest

from tests.bench.bench import Bench
from tests.bench.sections import growth, scheduler

TINY = Bench(rounds=1, slice_s=0.1, scale=0.01)


async def test_the_scheduler_section_plans_a_workload():
    assert [figure.name for figure in await scheduler.measure(TINY)] == ["decide_p50", "decide_p95"]


@pytest.mark.slow
@pytest.mark.integration
async def test_the_growth_section_runs_tasks_on_simulated_agents():
    figures = {figure.name: figure for figure in await growth.measure(TINY)}
    assert list(figures) == ["start", "idle", "memory", "list", "plan", "takeover", "rescheduled"]
    assert figures["start"].text == "time to start 50 tasks"
