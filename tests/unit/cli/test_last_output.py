"""Who asks why a workload fails is shown what its task printed last."""

from __future__ import annotations

import time

import pytest
from click.testing import CliRunner

from cloudless.cli.main import cli
from cloudless.client.operations.tasks.failed_task_logs import LINES_MAX, find_failed
from cloudless.client.transport import rpc_catalog
from cloudless.rpc.v1 import objects_pb2, workload_pb2
from tests.unit.cli.rollouts_fixtures import first
from tests.unit.cli.scripted_coordinator import FakeCoordinator

NOW_MS = int(time.time() * 1000)


def task(id="web-a", state="BACKOFF", slot=0, generation=1, created_at_ms=1, asked=0, **seen):
    desired = objects_pb2.TaskDesired(
        id=id, slot=slot, task_generation=generation, created_at_ms=created_at_ms, restart_attempt=asked
    )
    now_ms = int(time.time() * 1000)
    observed = objects_pb2.TaskObserved(**{"started_at_ms": now_ms, "ready": True, "attempt": 1, **seen})
    return workload_pb2.Task(desired=desired, observed=observed, state=state)


@pytest.fixture
def coordinator():
    made = FakeCoordinator()
    verdict = workload_pb2.ExplainWorkloadResponse(verdict="PENDING: 0 of 1 running; 1 task: exited with code 1")
    made.answer(rpc_catalog.EXPLAIN_WORKLOAD, verdict)
    yield made
    made.stop()


def explain(coordinator, tasks, *parts, previous=()):
    """Return what `explain` prints after its first line; `parts` and `previous` are the output of two attempts."""

    def read(request):
        for stream, data in previous if request.previous else parts:
            yield workload_pb2.ReadLogsResponse(task_id=request.task_id, stream=stream, data=data)

    coordinator.answer(rpc_catalog.LIST_TASKS, workload_pb2.ListTasksResponse(tasks=tasks))
    coordinator.answer(rpc_catalog.READ_LOGS, read)
    done = CliRunner().invoke(cli, ["-c", coordinator.address, "workload", "explain", "web"])
    assert done.exit_code == 0
    return done.stdout.splitlines()[1:]


def test_explain_shows_the_last_lines_harmless_and_short(coordinator):
    parts = [("stdout", b"starting\n"), ("stderr", b"\n\x1b[2JFATAL: no database\r\n" + b"x" * 999)]
    shown = explain(coordinator, [task()], *parts)
    assert shown[0] == "  last output of web-a (run `cloudless task logs web-a` for more):"
    assert shown[1:3] == ["    starting", "    \\u001b[2JFATAL: no database"]
    assert (len(shown), shown[3][-2:]) == (4, "x…")
    assert coordinator.requests[-1].tail_lines == LINES_MAX


def test_of_one_that_runs_again_the_attempt_before_is_shown(coordinator):
    runs = task(state="RUNNING", restarts=2, retries=2, attempt=3)
    shown = explain(coordinator, [runs], ("stdout", b"starting"), previous=[("stderr", b"FATAL")])
    assert shown == ["  last output of web-a (run `cloudless task logs web-a --previous` for more):", "    FATAL"]
    waited = task(restarts=2, retries=2, attempt=3)
    assert explain(coordinator, [waited], previous=[("stderr", b"FATAL")]) == shown, "it was started meanwhile"


def test_the_logs_command_is_suggested_if_the_output_cannot_be_read(coordinator):
    silent = ("error", b"node n1 does not answer")
    assert explain(coordinator, [task()], silent) == ["  run `cloudless task logs web-a` to see the task's output"]
    assert explain(coordinator, [task()]) == ["  task web-a exited without printing any output"]


@pytest.mark.parametrize(
    "well",
    [
        task(state="RUNNING"),
        task(state="RUNNING", restarts=3, retries=3, started_at_ms=NOW_MS - 90_000),
        task(state="RUNNING", restarts=3, retries=0, asked=3),
        task(state="BACKOFF", started_at_ms=0),
        task(state="UNKNOWN", restarts=3),
        task(state="STOPPED"),
        task(state="COMPLETED"),
    ],
)
def test_nothing_is_printed_for_a_task_that_has_not_failed_or_never_started(well):
    assert find_failed([well], NOW_MS) is None
    failed = task("old", state="FAILED", created_at_ms=0)
    assert find_failed([failed, well], NOW_MS) is None, "another took its place"


def test_the_one_that_fails_most_speaks_and_only_of_the_template_that_is_meant():
    tasks = [task("a", slot=0), task("b", slot=1, restarts=4), task("c", slot=2, generation=2, state="STOPPED")]
    assert find_failed(tasks, NOW_MS).desired.id == "b"
    assert find_failed(tasks, NOW_MS, generation=2).desired.id == "c", "a rollback has stopped it"


def test_a_job_that_is_done_is_no_task_missing(coordinator):
    summary = workload_pb2.WorkloadSummary(desired=4, completed=4, state="COMPLETED")
    answer = workload_pb2.ExplainWorkloadResponse(verdict="COMPLETED: 0 of 4 running")
    answer.workload.summary.CopyFrom(summary)
    coordinator.answer(rpc_catalog.EXPLAIN_WORKLOAD, answer)
    printed = CliRunner().invoke(cli, ["-c", coordinator.address, "workload", "explain", "web"]).stdout
    assert printed == "default/web: COMPLETED: 4 of 4 completed\n"


def test_who_waits_for_a_deployment_that_fails_is_shown_them_too(coordinator):
    explain(coordinator, [task(generation=1, restarts=5, attempt=6)], ("stderr", b"FATAL: no database\n"))
    coordinator.answer(rpc_catalog.GET_ROLLOUT, first(0, "restarted 5 times, exit code 3"))
    ended = CliRunner().invoke(cli, ["-c", coordinator.address, "workload", "wait", "web"])
    assert ended.exit_code == 10
    assert "last output of web-a" in ended.stderr
    assert "FATAL: no database" in ended.stderr


@pytest.mark.parametrize(("exit_code", "shown"), [(3, ["last", "exit", "3"]), (-1, [])])
def test_a_task_that_runs_again_says_how_its_last_attempt_ended(coordinator, exit_code, shown):
    runs = task(state="RUNNING", attempt=2, restarts=1, exit_code=exit_code)
    coordinator.answer(rpc_catalog.GET_TASK, workload_pb2.GetTaskResponse(task=runs))
    printed = CliRunner().invoke(cli, ["-c", coordinator.address, "task", "get", "web-a"]).stdout
    assert [word for line in printed.splitlines() if "exit" in line for word in line.split()] == shown


@pytest.mark.parametrize("goal", ["rolled-out", "completed"])
def test_waiting_for_a_workload_blocked_by_a_failed_migration_fails_immediately(coordinator, goal):
    blocked = first(0)
    blocked.workload.summary.state, blocked.blocked_by = "PENDING", "migrate"
    blocked.hindrances.append("new tasks start when migrate has completed: it has failed")
    coordinator.answer(rpc_catalog.GET_ROLLOUT, blocked)
    asked = []

    def list_tasks(request):
        asked.append(request.workload)
        return workload_pb2.ListTasksResponse(tasks=[task("migrate-a", "FAILED")])

    coordinator.answer(rpc_catalog.LIST_TASKS, list_tasks)
    coordinator.answer(
        rpc_catalog.READ_LOGS,
        lambda request: iter([workload_pb2.ReadLogsResponse(stream="stderr", data=b"no table\n")]),
    )
    ended = CliRunner().invoke(cli, ["-c", coordinator.address, "workload", "wait", "web", "--for", goal])
    assert (ended.exit_code, asked) == (10, ["migrate"])
    assert "default/web: new tasks start when migrate has completed: it has failed" in ended.stderr
    assert "last output of migrate-a" in ended.stderr
    assert "  no table\n" in ended.stderr


def test_the_last_lines_have_no_color_codes(coordinator):
    shown = explain(coordinator, [task()], ("stderr", b"\x1b[1;31mFATAL\x1b[0m: no database\n\x1b[0m\n"))
    assert shown[1:] == ["    FATAL: no database"]
