"""`task restart` and `task stop`: what they wait for, and what they say was done."""

from __future__ import annotations

from itertools import count

import pytest

from cloudless.client.transport import rpc_catalog
from cloudless.errors import Conflict
from cloudless.rpc.v1 import objects_pb2, workload_pb2
from tests.unit.cli.commands_fixtures import run
from tests.unit.cli.scripted_coordinator import FakeCoordinator


@pytest.fixture
def coordinator():
    made = FakeCoordinator()
    yield made
    made.stop()


def task(state="RUNNING", attempt=1, ready=True, id="web-a", wanted=True, node="agent-1", message=""):
    desired = objects_pb2.TaskDesired(
        id=id, namespace="default", workload="web", node_id=node, desired=1 if wanted else 2, created_at_ms=len(id)
    )
    observed = objects_pb2.TaskObserved(attempt=attempt, ready=ready, message=message)
    return workload_pb2.Task(desired=desired, observed=observed, state=state)


def in_turn(coordinator, *tasks):
    """Show the task as it is at each look; the last stays."""
    turns = count()
    coordinator.answer(
        rpc_catalog.GET_TASK, lambda _: workload_pb2.GetTaskResponse(task=tasks[min(next(turns), len(tasks) - 1)])
    )


def test_a_restart_is_over_when_the_next_attempt_is_ready(coordinator):
    in_turn(coordinator, task(), task(), task("BACKOFF"), task(attempt=2, ready=False), task(attempt=2))
    coordinator.answer(rpc_catalog.RESTART_TASK, workload_pb2.RestartTaskResponse(attempt=1))
    done = run(coordinator, "task", "restart", "web-a")
    assert (done.exit_code, done.stdout) == (0, "task/web-a restarted on agent-1\n")
    assert run(coordinator, "task", "restart", "web-a", "--no-wait").stdout == "task/web-a is being restarted\n"
    assert run(coordinator, "task", "restart", "web-a", "web-b", "--request-id", "x").exit_code == 2


def test_a_task_that_fails_instead_of_restarting_is_reported_with_its_reason(coordinator):
    in_turn(coordinator, task(), task("FAILED", attempt=2, message="exited with code 3"))
    coordinator.answer(rpc_catalog.RESTART_TASK, workload_pb2.RestartTaskResponse(attempt=1))
    done = run(coordinator, "task", "restart", "web-a")
    assert done.exit_code == 7
    assert "terminated instead of restarting: exited with code 3" in done.stderr


def test_a_stopped_task_is_reported_with_its_replacement(coordinator):
    in_turn(coordinator, task(), task("STOPPING", wanted=False), task("STOPPED", wanted=False))
    coordinator.answer(rpc_catalog.STOP_TASK, workload_pb2.StopTaskResponse())
    others = [task(), task(id="web-new", node="agent-2")]
    coordinator.answer(rpc_catalog.LIST_TASKS, workload_pb2.ListTasksResponse(tasks=others))
    done = run(coordinator, "task", "stop", "web-a")
    assert done.stdout == "task/web-a has stopped; the replacement is task web-new on node agent-2\n"
    coordinator.answer(rpc_catalog.STOP_TASK, Conflict("task web-a has ended"))
    assert run(coordinator, "task", "stop", "web-a").exit_code == 5


@pytest.mark.parametrize(("state", "ending"), [("STOPPED", "has stopped\n"), ("UNKNOWN", "counts as active\n")])
def test_stopping_a_run_does_not_wait_for_a_replacement(coordinator, state, ending):
    stopped = task(state, wanted=False)
    stopped.desired.run = 1
    in_turn(coordinator, stopped)
    coordinator.answer(rpc_catalog.STOP_TASK, workload_pb2.StopTaskResponse())
    assert run(coordinator, "task", "stop", "web-a").stdout.endswith(ending)
