"""The error for a workload without a running task names the current cause."""

from types import SimpleNamespace

import pytest

from cloudless.client.operations.tasks.queries import find_running_task
from cloudless.client.transport.rpc_catalog import GET_WORKLOAD
from cloudless.core.compose_labels import SERVICE_ANNOTATION, STOPPED_ANNOTATION
from cloudless.errors import NotFound
from cloudless.rpc.v1.workload_pb2 import GetWorkloadResponse, ListTasksResponse

LOST = {"state": "UNKNOWN", "desired": {"id": "old", "node_id": "h1", "created_at_ms": 1}}
REPLACEMENT = {"state": "STARTING", "desired": {"id": "new", "node_id": "h2", "created_at_ms": 2}}


def build_client(tasks, **record):
    workload, listed = GetWorkloadResponse(workload={"record": record}), ListTasksResponse(tasks=tasks)
    return SimpleNamespace(call=lambda method, *_, **__: workload if method is GET_WORKLOAD else listed)


def test_a_stopped_service_is_named_with_the_command_that_starts_it():
    with pytest.raises(NotFound, match="service web is stopped") as caught:
        find_running_task(build_client([], name="web", annotations={STOPPED_ANNOTATION: "1"}), "shop", "web")
    assert caught.value.hint == "start it with `cloudless compose start web`"


@pytest.mark.parametrize(("tasks", "names_node"), [([LOST], True), ([REPLACEMENT, LOST], False)])
def test_an_unavailable_node_is_named_only_until_its_task_is_replaced(tasks, names_node):
    client = build_client(tasks)
    with pytest.raises(NotFound) as caught:
        find_running_task(client, "shop", "web")
    assert ("node h1" in caught.value.message) == names_node
    assert "`cloudless workload explain shop/web`" in caught.value.hint


def test_a_compose_service_is_described_in_compose_terms():
    client = build_client([LOST], name="my-db", annotations={SERVICE_ANNOTATION: "my_db"})
    with pytest.raises(NotFound, match="service my_db has no running container: the state of container old is unknown"):
        find_running_task(client, "shop", "my-db")
