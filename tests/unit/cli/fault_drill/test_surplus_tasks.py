"""A round does not watch the replacement of a task whose agent has returned."""

from unittest.mock import AsyncMock

from cloudless.cli.fault_drill.recovery_checks import running_tasks, wait_for_surplus_tasks
from cloudless.rpc.v1.objects_pb2 import DESIRED_RUNNING, DESIRED_STOPPED, TASK_STATE_RUNNING
from cloudless.rpc.v1.workload_pb2 import ListTasksResponse


def list_tasks(replacement):
    response = ListTasksResponse()
    for task_id, desired in (("original", DESIRED_RUNNING), ("replacement", replacement)):
        response.tasks.add(
            desired={"id": task_id, "slot": 1, "desired": desired}, observed={"state": TASK_STATE_RUNNING}
        )
    return response


async def test_the_tasks_are_recorded_after_the_replacement_has_been_stopped():
    client = AsyncMock()
    client.call.side_effect = [list_tasks(DESIRED_RUNNING)] * 2 + [list_tasks(DESIRED_STOPPED)] * 2
    await wait_for_surplus_tasks(client, "default", "hello", timeout_s=60)
    assert list(await running_tasks(client, "default", "hello")) == ["original"]
