"""Large plans leave the event loop free, see one state, and have limits."""

import asyncio
import contextlib
import threading

import pytest

from cloudless.coordinator.identity.caller import AuthenticatedCaller, current_actor, set_current_caller
from cloudless.coordinator.workers import planner_thread
from cloudless.coordinator.workers.planner_thread import (
    INLINE_TASKS_MAX,
    TASKS_MAX,
    RequestPlanner,
    check_task_limit,
    plan_in_background,
)
from cloudless.core.identity.authorization import Caller
from cloudless.core.model import Role
from cloudless.core.orchestration import plan_workloads
from cloudless.core.state import View
from cloudless.core.state.snapshot import take_snapshot
from cloudless.errors import NotFound, TooLarge
from tests.harness.builders import TestCluster
from tests.harness.virtual_time import skip_time
from tests.waiting import DEADLINE_S, NEVER_S, until

LARGE = INLINE_TASKS_MAX + 1


def spin(view: View) -> int:
    """Plan without an end."""
    while True:
        view.workloads.get(("default", "web"))


async def test_the_loop_keeps_running_while_a_large_plan_is_computed() -> None:
    started, may_finish = threading.Event(), threading.Event()

    def plan(view: View) -> str:
        started.set()
        while not may_finish.is_set():  # busy, so that it competes with the event loop for the GIL
            pass
        return threading.current_thread().name

    planning = asyncio.create_task(plan_in_background(TestCluster().machine, LARGE, "", plan))
    await until(started.is_set)
    for _ in range(10):
        await asyncio.sleep(0.001)
    assert not planning.done()
    may_finish.set()
    assert await planning == "plan"
    assert (
        await plan_in_background(TestCluster().machine, INLINE_TASKS_MAX, "", plan) == threading.current_thread().name
    )


async def test_a_large_plan_sees_the_state_of_one_moment() -> None:
    cluster = TestCluster()
    cluster.add_node("n1")
    seen, changed = threading.Event(), threading.Event()

    def plan(view: View) -> tuple[list[str], int]:
        seen.set()
        changed.wait(DEADLINE_S)
        return sorted(view.nodes), view.revision

    before = cluster.machine.revision
    planning = asyncio.create_task(plan_in_background(cluster.machine, LARGE, "", plan))
    await asyncio.to_thread(seen.wait, DEADLINE_S)
    cluster.add_node("n2")
    changed.set()
    assert await planning == (["n1"], before)


async def test_a_large_plan_is_made_for_its_caller() -> None:
    set_current_caller(AuthenticatedCaller(Caller("ann", Role.VIEWER), None))
    try:
        assert await plan_in_background(TestCluster().machine, LARGE, "", lambda view: current_actor()) == "person/ann"
    finally:
        set_current_caller(None)


async def test_what_a_plan_raises_is_its_callers() -> None:
    def plan(view: View) -> None:
        raise NotFound("there is no such thing")

    with pytest.raises(NotFound):
        await plan_in_background(TestCluster().machine, LARGE, "", plan)


async def test_a_plan_that_takes_too_long_is_ended_and_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(planner_thread, "PLANNING_TIMEOUT_S", 0.2)
    cluster = TestCluster()
    cluster.add_node("n1")
    requested = RequestPlanner()
    with pytest.raises(TooLarge, match="fewer manifests"):
        await requested.make(cluster.machine, TASKS_MAX, "a", spin)
    assert "plan" not in {thread.name for thread in threading.enumerate()}
    monkeypatch.setattr(planner_thread, "PLANNING_TIMEOUT_S", DEADLINE_S)
    assert await requested.make(cluster.machine, TASKS_MAX, "a", lambda view: "the next") == "the next"


async def test_a_plan_is_aborted_even_if_it_loses_the_interrupt(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(planner_thread, "PLANNING_TIMEOUT_S", NEVER_S)
    started, lost = threading.Event(), threading.Event()

    def plan(view: View) -> None:
        with contextlib.suppress(SystemExit):  # as Python does while it calls a destructor
            started.set()
            spin(view)
        lost.set()
        spin(view)

    planning = asyncio.create_task(RequestPlanner().make(TestCluster().machine, TASKS_MAX, "a", plan))
    await until(started.is_set)
    skip_time(NEVER_S)
    with pytest.raises(TooLarge):
        await planning
    assert lost.is_set()
    assert "plan" not in {thread.name for thread in threading.enumerate()}


def test_more_tasks_than_the_limit_are_refused() -> None:
    check_task_limit(TASKS_MAX)
    with pytest.raises(TooLarge, match=f"{TASKS_MAX + 1} tasks, but the limit for one request is {TASKS_MAX}"):
        check_task_limit(TASKS_MAX + 1)


def test_a_snapshot_is_planned_as_the_state_itself() -> None:
    cluster = TestCluster()
    cluster.add_node("n1")
    refs = [("default", "web")]
    assert plan_workloads(take_snapshot(cluster.machine), refs, 0, 1, {}) == plan_workloads(
        cluster.machine, refs, 0, 1, {}
    )
