"""The drill reports a restart only if a task's process has changed."""

import asyncio
import os
from unittest.mock import AsyncMock

from cloudless.cli.fault_drill.recovery_checks import find_restarted_tasks, running_tasks
from cloudless.rpc.v1.workload_pb2 import ListTasksResponse


def build_client(displayed, desired="DESIRED_RUNNING"):
    observed = {"state": "TASK_STATE_RUNNING", "attempt": 1, "pid": os.getpid()}
    task = {"state": displayed, "desired": {"id": "t", "desired": desired}, "observed": observed}
    return AsyncMock(call=AsyncMock(return_value=ListTasksResponse(tasks=[task])))


def test_missed_heartbeats_count_only_if_they_replace_the_task():
    before = asyncio.run(running_tasks(build_client("RUNNING"), "default", "hello"))
    unreachable, replaced = build_client("UNKNOWN"), build_client("UNKNOWN", "DESIRED_STOPPED")
    assert asyncio.run(find_restarted_tasks(unreachable, "default", "hello", before)) == []
    assert asyncio.run(find_restarted_tasks(replaced, "default", "hello", before)) == ["t is no longer running"]
