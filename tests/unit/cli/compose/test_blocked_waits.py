"""Commands name the cause of a wait, and stop if only a user can end it."""

import pytest

from cloudless.client.operations.workloads import wait_causes
from cloudless.client.transport import rpc_catalog
from cloudless.core.compose_labels import STOPPED_ANNOTATION
from cloudless.rpc.v1 import objects_pb2, workload_pb2
from tests.unit.cli.commands_fixtures import run
from tests.unit.cli.compose.projects import has_written, hold, service

CONFLICT = {"reason": "volume-conflict", "message": "n1 has a leftover copy", "needs_user": True, "hint": "adopt it"}
OFFLINE = {"reason": "node-unavailable", "message": "waiting for node n1"}
START = ("compose", "-p", "shop", "start")
COMMANDS = [START, ("workload", "rollout", "status", "shop/web", "--wait")]


@pytest.fixture
def _no_delay(monkeypatch):
    monkeypatch.setattr(wait_causes, "SETTLE_S", 0.0)


def pending(name="web", **fields):
    workload = service(name, replicas=1)
    workload.summary.MergeFrom(workload_pb2.WorkloadSummary(desired=1))
    return workload_pb2.GetRolloutResponse(workload=workload, **fields)


def ready(name="web"):
    response = pending(name)
    response.workload.summary.MergeFrom(workload_pb2.WorkloadSummary(active=1, updated=1, running=1, ready=1))
    return response


def serve(coordinator, *responses):
    by_name = {response.workload.record.name: response for response in responses}
    hold(coordinator, *(response.workload for response in responses))
    coordinator.answer(rpc_catalog.GET_ROLLOUT, lambda request: by_name[request.name])


@pytest.mark.usefixtures("_no_delay")
@pytest.mark.parametrize("command", COMMANDS)
def test_a_wait_that_needs_a_user_stops_with_the_exit_code_of_a_timeout_and_changes_nothing(coordinator, command):
    serve(coordinator, pending(wait=CONFLICT))
    done = run(coordinator, *command, "--wait-timeout", "3600")
    assert (done.exit_code, has_written(coordinator), "timed out" in done.stderr) == (3, False, False)
    assert " shop/web cannot continue: n1 has a leftover copy" in done.stderr
    assert "adopt it" in done.stderr


@pytest.mark.usefixtures("_no_delay")
def test_a_slow_service_does_not_delay_the_stop(coordinator):
    serve(coordinator, pending(wait=CONFLICT), pending("slow"))
    assert "cannot continue" in run(coordinator, *START, "--wait-timeout", "3600").stderr


@pytest.mark.usefixtures("_no_delay")
def test_the_command_still_starts_the_services_that_only_it_can_start(coordinator):
    late = pending("late")
    late.workload.record.spec.replicas = 0
    late.workload.record.annotations[STOPPED_ANNOTATION] = "1"
    late.workload.record.spec.after.add(workload="slow", condition=objects_pb2.START_CONDITION_READY)
    serve(coordinator, pending(wait=CONFLICT), pending("slow"), late)
    assert "timed out" in run(coordinator, *START, "--wait-timeout", "0.2").stderr
    late.workload.record.spec.after[0].workload = "web"
    serve(coordinator, pending(wait=CONFLICT), pending("slow"), late)
    assert "cannot continue" in run(coordinator, *START, "--wait-timeout", "3600").stderr


@pytest.mark.parametrize("command", COMMANDS)
def test_a_cause_that_lasts_only_a_moment_is_ignored(coordinator, command, monkeypatch):
    monkeypatch.setattr(wait_causes, "SETTLE_S", 1000.0)
    responses = [pending(wait=CONFLICT)] * 3
    hold(coordinator, responses[0].workload)
    coordinator.answer(rpc_catalog.GET_ROLLOUT, lambda _: responses.pop() if responses else ready())
    assert run(coordinator, *command, "--wait-timeout", "3600").exit_code == 0


@pytest.mark.usefixtures("_no_delay")
def test_the_progress_and_the_timeout_name_a_cause_that_can_end_by_itself(coordinator):
    serve(coordinator, pending(wait=OFFLINE))
    done = run(coordinator, *START, "--wait-timeout", "0.2")
    assert done.exit_code == 3
    assert "'running': web: 0 of 1 ready; waiting for node n1" in done.stderr


@pytest.mark.usefixtures("_no_delay")
@pytest.mark.parametrize(("deadline_ms", "expected"), [(0, "service shop/web cannot continue"), (1, "timed out")])
def test_a_drain_stops_waiting_unless_it_has_a_deadline(coordinator, deadline_ms, expected):
    serve(coordinator, pending(wait=CONFLICT))
    node = {"id": "n1", "tasks_live": 1, "spec": {"draining": True, "drain_until_ms": deadline_ms}}
    task = {"state": "RUNNING", "desired": {"id": "web-1", "namespace": "shop", "workload": "web"}}
    coordinator.answer(rpc_catalog.GET_NODE, rpc_catalog.GET_NODE.response(node=node))
    coordinator.answer(rpc_catalog.UPDATE_NODE, rpc_catalog.UPDATE_NODE.response(node=node))
    coordinator.answer(rpc_catalog.LIST_TASKS, rpc_catalog.LIST_TASKS.response(tasks=[task]))
    done = run(coordinator, "node", "drain", "n1", "--wait-timeout", "0.2")
    assert (done.exit_code, expected in done.stderr) == (3, True)


@pytest.mark.parametrize("command", COMMANDS)
def test_a_task_that_never_started_is_not_called_crashing(coordinator, command):
    cause = "failed to start 5 times, cannot mount /srv/a"
    serve(coordinator, pending(crashing=cause, crashes=5, last_crash=cause, start_failed=True))
    done = run(coordinator, *command)
    assert (done.exit_code, "crash" in done.stderr, " logs " in done.stderr) == (10, False, False)
    assert f"cannot start ({cause})" in done.stderr


@pytest.mark.usefixtures("_no_delay")
def test_a_backoff_does_not_repeat_the_error_of_the_task(coordinator):
    backoff = {"reason": "restart-backoff", "message": "task web-1 terminated (no such path)"}
    serve(coordinator, pending(wait=backoff, hindrances=["1 task: no such path"]))
    text = run(coordinator, *START, "--wait-timeout", "0.2").stderr
    assert ("1 container: no such path" in text, "terminated" in text) == (True, False)


@pytest.mark.usefixtures("_no_delay")
@pytest.mark.parametrize("command", COMMANDS)
def test_a_wait_for_an_offline_node_names_its_limit_once(coordinator, command):
    serve(coordinator, pending(wait=OFFLINE))
    responses = iter([pending(wait=OFFLINE)] * 3)
    coordinator.answer(rpc_catalog.GET_ROLLOUT, lambda _: next(responses, ready()))
    done = run(coordinator, *command, "--wait-timeout", "5430")
    assert (done.exit_code, done.stderr.count("this command waits for up to 1h30m; --wait-timeout")) == (0, 1)
