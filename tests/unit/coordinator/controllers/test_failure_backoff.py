"""The leader skips failing work and retries it later, without interrupting other work or ending the term."""

from __future__ import annotations

import asyncio
import itertools
import math
from dataclasses import replace

import pytest

from cloudless.coordinator.controllers import garbage_collector
from cloudless.coordinator.controllers.controller import supervise_controller
from cloudless.coordinator.controllers.garbage_collector import GarbageCollector
from cloudless.coordinator.controllers.workload_scheduler import WorkloadScheduler
from cloudless.coordinator.state.failure_backoff import DELAY_MAX_S, FailureBackoff
from cloudless.core import keys
from cloudless.core.model import Rollout, RolloutRecord, TaskState
from cloudless.errors import Fenced, Unavailable
from tests.harness.builders import build_workload
from tests.harness.virtual_time import eventually, running, virtually
from tests.unit.coordinator.leading import CLOCK, leading, report

TERM = 1
ENDLESS = replace(
    build_workload("odd", uid="o", rollout=Rollout(progress_deadline_s=math.inf)),
    generation=2,
    task_generation=2,
    rollout_generation=2,
)
"""No person can write it, but planning its rollout fails."""


def names(cluster) -> set[str]:
    return {task_id.rpartition("-")[0] for task_id in cluster.wanted()}


@virtually
async def test_a_workload_that_cannot_be_planned_is_skipped_until_it_is_corrected() -> None:
    async with leading() as cluster:
        await cluster.add_node("n1")
        await cluster.add_workload(ENDLESS)
        set_aside = FailureBackoff(CLOCK)
        scheduler = WorkloadScheduler(cluster.replica, CLOCK, backoff=set_aside)
        async with running(scheduler.run(TERM, cluster.committer)):
            await cluster.add_workload(build_workload("web", uid="w"))
            await eventually(lambda: "web" in names(cluster), within_s=1)
            await asyncio.sleep(100)
            (words,) = set_aside.describe().values()
            assert "OverflowError" in words
            assert "failure number 5;" in words, "after 5, 10, 20 and 40 seconds"
            await cluster.add_workload(replace(ENDLESS, spec=build_workload().spec))
            await eventually(lambda: not set_aside.describe(), within_s=1)


@virtually
async def test_a_workload_whose_plan_cannot_be_written_is_skipped() -> None:
    async with leading() as cluster:
        await cluster.add_node("n1")
        await cluster.add_workload(replace(ENDLESS, spec=build_workload().spec))
        notes = RolloutRecord(
            namespace="default", workload="odd", workload_uid="o", rollout=2, generation=2, progress_at_ms=2**63 - 1
        )
        await cluster.put(keys.rollout("default", "odd"), notes)
        set_aside = FailureBackoff(CLOCK)
        scheduler = WorkloadScheduler(cluster.replica, CLOCK, backoff=set_aside)
        async with running(scheduler.run(TERM, cluster.committer)):
            await eventually(lambda: "workload default/odd" in set_aside.describe(), within_s=1)
            await cluster.add_workload(build_workload("web", uid="w"))
            await eventually(lambda: "web" in names(cluster), within_s=1)


@virtually
async def test_terminated_tasks_are_removed_though_the_tasks_of_one_workload_cannot_be_evaluated(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    plan = garbage_collector.plan_reap

    def fails_at_odd(view, now_ms, *, refs):
        if ("default", "odd") in refs:
            raise KeyError("odd")
        return plan(view, now_ms, refs=refs)

    monkeypatch.setattr(garbage_collector, "plan_reap", fails_at_odd)
    async with leading() as cluster:
        set_aside = FailureBackoff(CLOCK)
        collector = GarbageCollector(cluster.replica, CLOCK, set_aside)
        async with running(collector.run(TERM, cluster.committer)):
            await asyncio.sleep(1)  # the look at everything is over
            await cluster.add_task("t1", "n1")
            await cluster.put(keys.task_observed("t1"), report("t1", 1, TaskState.COMPLETED))
            await cluster.add_workload(build_workload("odd"))
            await eventually(lambda: bool(set_aside.describe()))
            await eventually(lambda: not cluster.replica.machine.tasks)
            assert "terminated tasks of workload default/odd" in set_aside.describe()


class Failing:
    """A controller that fails as configured and then keeps running."""

    def __init__(self, *errors: Exception) -> None:
        self.errors = list(errors)
        self.began_at_s: list[float] = []

    async def run(self, term, committer) -> None:
        self.began_at_s.append(CLOCK.monotonic_s())
        if self.errors:
            raise self.errors.pop(0)
        await asyncio.Event().wait()


@virtually
async def test_a_controller_that_fails_is_restarted_with_exponential_backoff() -> None:
    controller, set_aside = (
        Failing(KeyError("x"), ExceptionGroup("", [ValueError()]), AssertionError()),
        FailureBackoff(CLOCK),
    )
    async with running(supervise_controller(controller, TERM, None, set_aside, CLOCK)):
        await eventually(lambda: len(controller.began_at_s) == 4, within_s=60)
        began = controller.began_at_s
        assert [round(later - earlier) for earlier, later in itertools.pairwise(began)] == [5, 10, 20]
        assert set_aside.describe()
        await eventually(lambda: not set_aside.describe(), within_s=60)


@pytest.mark.parametrize(
    "error", [Fenced("over"), Unavailable("away"), OSError("disk"), ExceptionGroup("", [Fenced("")])]
)
@virtually
async def test_what_another_leader_may_do_better_ends_the_term(error: Exception) -> None:
    with pytest.raises(type(error)):
        await supervise_controller(Failing(error), TERM, None, FailureBackoff(CLOCK), CLOCK)


@virtually
async def test_pauses_have_an_end() -> None:
    set_aside = FailureBackoff(CLOCK)
    for _ in range(20):
        pause_s = set_aside.add("x", KeyError())
        await CLOCK.sleep(pause_s)
    assert pause_s == DELAY_MAX_S
