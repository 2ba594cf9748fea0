"""Inspect or signal a running task. A coordinator forwards these requests to the task's agent."""

from __future__ import annotations

from cloudless.client.transport.rpc_catalog import (
    GET_TASK_IMAGE,
    LIST_TASK_PROCESSES,
    SET_TASK_STOP_TIMEOUT,
    SIGNAL_TASK,
)
from cloudless.client.transport.sync_client import Client
from cloudless.rpc.v1 import exec_pb2 as pb


def list_processes(client: Client, task_id: str) -> list[dict[str, str]]:
    """Return the processes in a task's container. The keys are the column titles of `ps -ef`."""
    response = client.call(LIST_TASK_PROCESSES, pb.ListTaskProcessesRequest(task_id=task_id))
    return [dict(zip(response.titles, process.values, strict=False)) for process in response.processes]


def get_image(client: Client, task_id: str) -> pb.GetTaskImageResponse:
    return client.call(GET_TASK_IMAGE, pb.GetTaskImageRequest(task_id=task_id))


def send_signal(client: Client, task_id: str, signal: str) -> None:
    client.call(SIGNAL_TASK, pb.SignalTaskRequest(task_id=task_id, signal=signal))


def set_stop_timeout(client: Client, task_id: str, timeout_s: float, *, dry_run: bool = False) -> None:
    """Override the grace period of a task that is stopped within the next minute."""
    request = pb.SetTaskStopTimeoutRequest(task_id=task_id, timeout_s=timeout_s, dry_run=dry_run)
    client.call(SET_TASK_STOP_TIMEOUT, request)
