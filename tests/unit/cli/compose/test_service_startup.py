"""How long a service that crashes is waited for, and how the wait ends."""

import pytest

from cloudless.client.compose import service_startup
from cloudless.client.operations.polling import wait_for
from cloudless.client.operations.workloads.crash_watch import CrashWatch
from cloudless.client.transport import rpc_catalog
from cloudless.errors import RolloutFailed
from cloudless.rpc.v1 import objects_pb2, workload_pb2
from tests.unit.cli.commands_fixtures import run
from tests.unit.cli.compose.projects import hold, service, write
from tests.waiting import NEVER_S


def start(coordinator, condition, crashing):
    """Start a web that is not ready, after another service that has met the condition."""
    first, web = service("first", replicas=1), service("web", replicas=1)
    web.record.spec.after.add(workload="first", condition=condition)
    web.summary.MergeFrom(workload_pb2.WorkloadSummary(desired=1, active=1, updated=1))
    first.summary.MergeFrom(workload_pb2.WorkloadSummary(desired=1, ready=1))
    answers = {
        "first": workload_pb2.GetRolloutResponse(workload=first),
        "web": workload_pb2.GetRolloutResponse(workload=web, crashing=crashing),
    }
    hold(coordinator, first, web)
    coordinator.answer(rpc_catalog.GET_ROLLOUT, lambda request: answers[request.name])
    return run(coordinator, "compose", "-p", "shop", "start", "--wait-timeout", "0.3")


@pytest.mark.parametrize(
    ("condition", "is_waited_for"),
    [(objects_pb2.START_CONDITION_COMPLETED, False), (objects_pb2.START_CONDITION_STARTED, True)],
)
def test_a_crash_is_a_failure_and_is_waited_out_only_beside_what_still_runs(coordinator, condition, is_waited_for):
    done = start(coordinator, condition, "restarted 5 times")
    assert done.exit_code == 10
    subject = "web keeps" if is_waited_for else "the containers of service shop/web are"
    assert f"{subject} crashing (restarted 5 times)" in done.stderr
    assert ("for the state 'running'" in done.stderr) is is_waited_for


@pytest.mark.parametrize(
    ("summary", "expected"),
    [("no such path", "no such path) (on n1)"), ("no such …", "no such …) (on n1: no such path)")],
)
def test_a_start_failure_names_the_node_and_states_the_whole_cause_once(coordinator, summary, expected):
    task = {"state": "FAILED", "desired": {"node_id": "n1"}, "observed": {"message": "no such path"}}
    coordinator.answer(rpc_catalog.LIST_TASKS, rpc_catalog.LIST_TASKS.response(tasks=[task]))
    done = start(coordinator, objects_pb2.START_CONDITION_COMPLETED, f"failed to start 5 times, {summary}")
    assert (done.exit_code, expected in done.stderr) == (10, True)


def test_what_is_only_slow_has_not_failed(coordinator):
    assert start(coordinator, objects_pb2.START_CONDITION_COMPLETED, "").exit_code == 3


@pytest.mark.parametrize(("updated", "expected"), [(1, "web: ready, monitoring for 5 s"), (0, "web: 0 of 1 updated")])
def test_the_wait_for_a_ready_service_is_explained(coordinator, updated, expected):
    web = service("web", replicas=1, rollout={"min_ready_s": 5})
    web.summary.MergeFrom(workload_pb2.WorkloadSummary(desired=1, active=1, updated=updated, ready=1))
    hold(coordinator, web)
    coordinator.answer(rpc_catalog.GET_ROLLOUT, workload_pb2.GetRolloutResponse(workload=web, available=0))
    assert expected in run(coordinator, "compose", "-p", "shop", "start", "--wait-timeout", "0.1").stderr


def test_a_failed_image_fetch_does_not_refer_to_the_logs_of_the_old_task(coordinator):
    web = service("web", replicas=1)
    web.summary.MergeFrom(workload_pb2.WorkloadSummary(desired=1, active=1, ready=1))
    hold(coordinator, web)
    response = workload_pb2.GetRolloutResponse(workload=web, prefetch_error="on node n1: manifest unknown")
    coordinator.answer(rpc_catalog.GET_ROLLOUT, response)
    done = run(coordinator, "compose", "-p", "shop", "start")
    assert (done.exit_code, "check the image name" in done.stderr, "compose logs" in done.stderr) == (10, True, False)


def crash_beside(coordinator, monkeypatch, *, other_ready_after_polls):
    """Start a web that crashes once per poll, beside another service.

    Return the crash counts at which the output was reported, and the count at which the command failed.
    """
    other, web = service("other", replicas=1, image="app"), service("web", replicas=1, image="app")
    web.summary.MergeFrom(workload_pb2.WorkloadSummary(desired=1, active=1, updated=1))
    other.summary.MergeFrom(workload_pb2.WorkloadSummary(desired=1, active=1, updated=1))
    crashes, output_reported_at = [0], []

    def get_rollout(request):
        if request.name == "other":
            other.summary.ready = int(crashes[-1] >= other_ready_after_polls)
            return workload_pb2.GetRolloutResponse(workload=other)
        crashes.append(crashes[-1] + 1)
        return workload_pb2.GetRolloutResponse(workload=web, crashes=crashes[-1], last_crash="exit code 1")

    monkeypatch.setattr(service_startup, "report_last_output", lambda *_: output_reported_at.append(crashes[-1]))
    hold(coordinator, other, web)
    coordinator.answer(rpc_catalog.GET_ROLLOUT, get_rollout)
    done = run(coordinator, "compose", "-p", "shop", "start")
    assert done.exit_code == 10
    return output_reported_at, crashes[-1]


@pytest.mark.parametrize(("other_ready_after_polls", "failed_at"), [(0, 2), (4, 6)])
def test_the_output_is_reported_at_the_second_crash_and_a_starting_service_delays_the_failure(
    coordinator, monkeypatch, other_ready_after_polls, failed_at
):
    result = crash_beside(coordinator, monkeypatch, other_ready_after_polls=other_ready_after_polls)
    assert result == ([2], failed_at)


@pytest.mark.parametrize(
    ("has_health_check", "now_s", "has_failed"), [(True, 1, True), (False, 59, False), (False, 60, True)]
)
def test_a_database_without_a_health_check_gets_a_grace_period(has_health_check, now_s, has_failed):
    database, watch = service("db", image="postgres"), CrashWatch()
    database.summary.active = 1
    if has_health_check:
        database.record.spec.readiness_probe.SetInParent()
    watch.record_started(database, now_s=0)
    assert watch.has_failed(service("web", image="app"), 2, now_s, others_are_starting=False) is has_failed


def test_an_old_task_that_stops_slowly_does_not_fail_the_command(coordinator):
    db = service("db", replicas=1)
    db.summary.MergeFrom(workload_pb2.WorkloadSummary(desired=1, active=1, updated=1, ready=1))
    outcome = workload_pb2.RolloutOutcome(state="pending", reason="stopping", message="stopping", generation=1)
    hold(coordinator, db)
    coordinator.answer(
        rpc_catalog.GET_ROLLOUT, workload_pb2.GetRolloutResponse(workload=db, surplus=1, outcome=outcome)
    )
    done = run(coordinator, "compose", "-p", "shop", "start", "--wait-timeout", "0.01")
    assert done.exit_code == 0
    assert "warning: workload shop/db is ready, but 1 old task is still stopping" in done.stderr


@pytest.mark.parametrize("failure", [{"prefetch_error": "manifest unknown"}, {"readiness_failure": "only on 8000"}])
def test_the_wait_ends_when_the_remaining_services_depend_on_a_failed_service(coordinator, failure):
    redis, web = service("redis", replicas=1), service("web", replicas=1)
    web.record.spec.after.add(workload="redis", condition=objects_pb2.START_CONDITION_STARTED)
    redis.summary.desired = web.summary.desired = 1
    waiting = ["new tasks are waiting until workload redis has started: no task has started"]
    answers = {
        "redis": workload_pb2.GetRolloutResponse(workload=redis, **failure),
        "web": workload_pb2.GetRolloutResponse(
            workload=web, hindrances=waiting, reason_codes={waiting[0]: "awaiting-workload/redis"}
        ),
    }
    hold(coordinator, redis, web)
    coordinator.answer(rpc_catalog.GET_ROLLOUT, lambda request: answers[request.name])
    done = run(coordinator, "compose", "-p", "shop", "start", "--wait-timeout", "30")
    assert (done.exit_code, "timed out" in done.stderr) == (10, False)
    assert "web cannot start because these dependencies failed: redis" in done.stderr
    assert all(cause in done.stderr for cause in failure.values())


def test_only_the_failed_dependency_is_reported_as_failed(coordinator):
    db, web = service("db", replicas=1), service("web", replicas=1)
    web.record.spec.after.add(workload="db", condition=objects_pb2.START_CONDITION_STARTED)
    db.summary.desired = web.summary.desired = 1
    waiting = ["it has failed; run `cloudless workload restart shop/db` to try again"]
    answers = {
        "db": workload_pb2.GetRolloutResponse(workload=db, readiness_failure="only on 8000"),
        "web": workload_pb2.GetRolloutResponse(workload=web, hindrances=waiting, blocked_by="db"),
    }
    hold(coordinator, db, web)
    coordinator.answer(rpc_catalog.GET_ROLLOUT, lambda request: answers[request.name])
    done = run(coordinator, "compose", "-p", "shop", "start", "--wait-timeout", "30")
    assert (done.exit_code, "db failed" in done.stderr, "web failed" in done.stderr) == (10, True, False)
    assert "web cannot start because these dependencies failed: db" in done.stderr
    assert "`cloudless compose logs db`" in done.stderr
    assert "workload restart" not in done.stderr


@pytest.mark.parametrize(
    ("command", "is_printed"),
    [("up", False), ("up --verbose", True), ("compose up -d --verbose", True), ("compose --verbose up -d", True)],
)
def test_up_prints_an_ordinary_wait_only_with_verbose(coordinator, monkeypatch, command, is_printed):
    def deploy(*_):
        polls = iter([(False, {}, {"web": "starting"}), (True, {}, "")])
        wait_for(polls.__next__, NEVER_S, "running")
        raise RolloutFailed("web has failed")

    monkeypatch.setattr("cloudless.client.compose.up.deploy_project", deploy)
    write({"web": {"image": "nginx"}})
    hold(coordinator)
    done = run(coordinator, *command.split())
    assert "error: web has failed" in done.stderr
    assert ("waiting: web: starting" in done.stderr) is is_printed


@pytest.mark.parametrize(("is_overdue", "exit_code"), [(False, 3), (True, 10)])
def test_a_ready_service_whose_home_page_fails_is_not_running(coordinator, is_overdue, exit_code):
    web = service("web", replicas=1)
    web.summary.MergeFrom(workload_pb2.WorkloadSummary(desired=1, active=1, updated=1, running=1, ready=1))
    hold(coordinator, web)
    error = {"page": "shop.test", "status": 503, "is_overdue": is_overdue}
    coordinator.answer(rpc_catalog.GET_ROLLOUT, workload_pb2.GetRolloutResponse(workload=web, page_error=error))
    done = run(coordinator, "compose", "-p", "shop", "start", "--wait-timeout", "0.1")
    assert done.exit_code == exit_code
    assert "the home page of shop.test returns status 503" in done.stderr
    assert ("skipHomePageCheck" in done.stderr) is is_overdue
