"""The error for a workload without a running task names the current cause."""

from types import SimpleNamespace

import pytest

from cloudless.client.operations.tasks.queries import find_running_task
from cloudless.errors import NotFound
from cloudless.rpc.v1.workload_pb2 import ListTasksResponse

LOST = {"state": "UNKNOWN", "desired": {"id": "old", "node_id": "h1", "created_at_ms": 1}}
REPLACEMENT = {"state": "STARTING", "desired": {"id": "new", "node_id": "h2", "created_at_ms": 2}}


@pytest.mark.parametrize(("tasks", "names_node"), [([LOST], True), ([REPLACEMENT, LOST], False)])
def test_an_unavailable_node_is_named_only_until_its_task_is_replaced(tasks, names_node):
    client = SimpleNamespace(call=lambda *_, **__: ListTasksResponse(tasks=tasks))
    with pytest.raises(NotFound) as caught:
        find_running_task(client, "shop", "web")
    assert ("node h1" in caught.value.message) == names_node
    assert "`cloudless workload explain shop/web`" in caught.value.hint
