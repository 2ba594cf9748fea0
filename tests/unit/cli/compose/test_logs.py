"""Which runs of a job `compose logs` prints, and in which order it prints a log history."""

from unittest.mock import Mock

import pytest

from cloudless.client.compose import logs
from cloudless.client.transport import rpc_catalog
from cloudless.rpc.v1 import workload_pb2
from tests.unit.cli.commands_fixtures import run
from tests.unit.cli.compose.projects import hold, service
from tests.unit.cli.log_history_fixtures import END, START, chunk
from tests.waiting import wait_until


@pytest.mark.parametrize(("words", "shown"), [(("--tail", "2"), ["other", "new"]), ((), ["old", "other", "new"])])
def test_the_last_lines_come_from_the_last_attempt_of_each_replica(coordinator, words, shown):
    slots = {"old": 0, "other": 1, "new": 0}
    tasks = [
        workload_pb2.Task(
            desired={"id": name, "workload": "job", "slot": slot, "created_at_ms": at_ms},
            observed={"started_at_ms": at_ms},
            state="COMPLETED",
        )
        for at_ms, (name, slot) in enumerate(slots.items(), 1)
    ]
    parts = [workload_pb2.ReadLogsResponse(task_id=one, stream="stdout", data=f"{one}\n".encode()) for one in slots]
    hold(coordinator, service("job"))
    coordinator.answer(rpc_catalog.LIST_TASKS, workload_pb2.ListTasksResponse(tasks=tasks))
    coordinator.answer(rpc_catalog.READ_LOGS, parts)
    assert run(coordinator, "compose", "-p", "shop", "logs", "--no-log-prefix", *words).stdout.split() == shown


def test_streams_are_opened_ahead_only_for_as_many_tasks_as_a_node_accepts():
    names, opened = ["a", "b", "c"], []
    tasks = [{"desired": {"workload": name}} for name in names * (logs.READ_AHEAD_TASKS_MAX // 2)]

    def stream(method, request):
        opened.append(request.workload)
        yield workload_pb2.ReadLogsResponse(task_id=request.workload, stream="stdout", data=b"line\n")

    client = Mock(call=Mock(return_value=workload_pb2.ListTasksResponse(tasks=tasks)), stream=stream)
    outputs = logs.read_service_logs(client, {name: workload_pb2.ReadLogsRequest(workload=name) for name in names})
    assert next(outputs).service == "a"
    wait_until(lambda: sorted(opened) == ["a", "b"])
    assert (next(outputs).service, len(opened)) == ("b", 2)
    assert [output.service for output in outputs] == ["c"]


@pytest.mark.parametrize("options", [[], ["--follow"], ["--tail", "5"]])
def test_compose_merges_the_services_in_time_order(coordinator, options):
    parts = {
        "db": [chunk("db-a", 2, b"two\n"), chunk("db-b", 3, b"three\n")],
        "web": [chunk("web-a", 1, b"one\n", slot=1), chunk("web-b", 4, b"four\n")],
    }
    hold(coordinator, service("db"), service("web"))
    coordinator.answer(rpc_catalog.READ_LOGS, lambda request: [START, *parts[request.workload], END])
    result = run(coordinator, "compose", "-p", "shop", "logs", "--since", "24h", *options)
    assert result.stdout.splitlines() == ["web-2 | one", "db-1  | two", "db-1  | three", "web-1 | four"]


def test_previous_without_output_names_the_option_for_replaced_containers(coordinator):
    hold(coordinator, service("web"))
    coordinator.answer(rpc_catalog.LIST_TASKS, workload_pb2.ListTasksResponse())
    coordinator.answer(rpc_catalog.READ_LOGS, [])
    result = run(coordinator, "compose", "-p", "shop", "logs", "--previous")
    assert (result.exit_code, result.stdout) == (0, "")
    assert "use `--since 1h`" in result.stderr
