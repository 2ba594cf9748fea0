"""How the log commands request and print the log history, and how `workload explain` shows crashes."""

import json
import time

import pytest

from cloudless.client.transport import rpc_catalog
from cloudless.rpc.v1 import event_pb2, workload_pb2
from cloudless.rpc.v1.workload_pb2 import ReadLogsResponse
from tests.unit.cli.commands_fixtures import run
from tests.unit.cli.log_history_fixtures import END, START, chunk
from tests.unit.cli.scripted_coordinator import FakeCoordinator


@pytest.fixture
def coordinator():
    fake = FakeCoordinator()
    yield fake
    fake.stop()


@pytest.mark.parametrize(
    ("options", "history"),
    [
        ([], False),
        (["--since", "1h"], True),
        (["--since", "1h", "-p"], False),
        (["--since", "1h", "--tail", "0"], False),
    ],
)
def test_since_requests_the_history(coordinator, options, history):
    requests = []
    coordinator.answer(rpc_catalog.READ_LOGS, lambda request: requests.append(request) or [])
    assert run(coordinator, "workload", "logs", "web", *options).exit_code == 0
    assert [request.history for request in requests] == [history]


def test_a_notice_goes_to_stderr_and_is_not_a_failure(coordinator):
    notice = ReadLogsResponse(notice="node n1: some output is missing")
    batch = ReadLogsResponse(batch={"responses": [chunk("web-a", 5, b"one\n"), notice]})
    coordinator.answer(rpc_catalog.READ_LOGS, [START, notice, batch, END])
    result = run(coordinator, "workload", "logs", "web", "--since", "1h")
    assert (result.exit_code, result.stdout) == (0, "[web-a] one\n")
    assert result.stderr == "warning: node n1: some output is missing\n"


def test_explain_lists_the_crashes_of_this_workload(coordinator):
    now_ms = round(time.time() * 1000)
    record = {"namespace": "default", "name": "web", "created_at_ms": now_ms - 3 * 86_400_000}
    events = [
        {"kind": "TaskCrashed", "at_ms": now_ms - 4 * 86_400_000, "message": "of a deleted workload"},
        {"kind": "RolloutStarted", "at_ms": now_ms, "message": "generation 2"},
        {"kind": "TaskCrashed", "at_ms": now_ms - 86_400_000, "message": "attempt 1 crashed"},
    ]
    coordinator.answer(rpc_catalog.EXPLAIN_WORKLOAD, workload_pb2.ExplainWorkloadResponse(workload={"record": record}))
    coordinator.answer(rpc_catalog.LIST_EVENTS, event_pb2.ListEventsResponse(events=events))
    heading, line = run(coordinator, "workload", "describe", "web").stdout.splitlines()[-2:]
    assert (heading, line.endswith(" ago: attempt 1 crashed")) == ("  recent crashes:", True)
    crashes = json.loads(run(coordinator, "workload", "explain", "web", "-o", "json").stdout)["crashes"]
    assert [event["message"] for event in crashes] == ["attempt 1 crashed"]
