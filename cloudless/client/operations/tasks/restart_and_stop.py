"""Restart or stop individual tasks and wait for the result."""

from __future__ import annotations

import time

from cloudless.client.operations.polling import wait_for
from cloudless.client.operations.tasks.queries import TERMINAL_STATES, get_task, list_tasks
from cloudless.client.transport.rpc_catalog import RESTART_TASK, STOP_TASK
from cloudless.client.transport.sync_client import Client
from cloudless.errors import Conflict, NotFound, PermanentError
from cloudless.rpc.v1.common_pb2 import WriteOptions
from cloudless.rpc.v1.objects_pb2 import DESIRED_RUNNING
from cloudless.rpc.v1.workload_pb2 import RestartTaskRequest, StopTaskRequest, Task

REPLACEMENT_WAIT_S = 5.0
"""How long to wait for a stopped task's replacement, which may be unschedulable or no longer needed."""


def restart_task(client: Client, task_id: str, request_id: str, timeout_s: float) -> str:
    """Restart a task, wait until it is ready again, and return a description of the result.

    If `timeout_s` is 0, return without waiting. Raises PermanentError if the task terminates instead, or WaitTimeout.
    """
    request = RestartTaskRequest(options=WriteOptions(request_id=request_id), task_id=task_id)
    response = client.call(RESTART_TASK, request)
    if not timeout_s:
        return "is being restarted"

    def poll() -> tuple[bool, str, str]:
        task = get_task(client, task_id)
        return _has_restarted(task, response.attempt), task.desired.node_id, f"{task_id} is {task.state}"

    return f"restarted on {wait_for(poll, timeout_s, f'restarted: task {task_id}')}"


def _has_restarted(task: Task, ended_attempt: int) -> bool:
    observed = task.observed
    if task.desired.desired != DESIRED_RUNNING:
        raise Conflict(f"task {task.desired.id} was stopped during the restart: {task.desired.reason}")
    if observed.attempt > ended_attempt and task.state == "COMPLETED":
        return True
    if task.state in TERMINAL_STATES:
        hint = f"run `cloudless task logs {task.desired.id}` to see the task's output"
        raise PermanentError(f"task {task.desired.id} terminated instead of restarting: {observed.message}", hint=hint)
    return observed.attempt > ended_attempt and task.state == "RUNNING" and observed.ready


def stop_task(client: Client, task_id: str, request_id: str, timeout_s: float) -> str:
    """Stop a task and wait until it has terminated.

    Return a description of the result that includes the replacement task, if there is one.
    """
    client.call(STOP_TASK, StopTaskRequest(options=WriteOptions(request_id=request_id), task_id=task_id))
    return _wait_for_stop(client, task_id, timeout_s)


def _wait_for_stop(client: Client, task_id: str, timeout_s: float) -> str:
    if not timeout_s:
        return "is stopping and will be replaced by a new task"
    replacement_deadline_s = time.monotonic() + min(timeout_s, REPLACEMENT_WAIT_S)

    def poll() -> tuple[bool, str, str]:
        try:
            task = get_task(client, task_id)
        except NotFound:
            return True, "stopped", ""
        if task.desired.run and task.state == "UNKNOWN":
            return True, "will stop when its node recovers; until then, its run counts as active", ""
        if task.desired.run and task.state in TERMINAL_STATES:  # A run is never replaced.
            return True, "has stopped", ""
        if task.state == "UNKNOWN" and (replacement := _find_replacement(client, task)) is not None:
            return True, _describe_stop(task, replacement), ""
        if task.state not in TERMINAL_STATES:
            return False, "", f"{task_id} is {task.state}"
        replacement = _find_replacement(client, task)
        done = replacement is not None or time.monotonic() > replacement_deadline_s
        return done, _describe_stop(task, replacement), f"task {task_id} has stopped but has not been replaced yet"

    return wait_for(poll, timeout_s, f"stopped: task {task_id}")


def _find_replacement(client: Client, task: Task) -> Task | None:
    """Return the replacement for a stopped task. This is the newest task with the same replica index (slot)."""
    old = task.desired
    listed = list_tasks(client, old.namespace, old.workload)
    others = [other for other in listed if other.desired.slot == old.slot and other.desired.id != old.id]
    candidates = [other for other in others if other.desired.desired == DESIRED_RUNNING]
    return max(candidates, key=lambda other: other.desired.created_at_ms, default=None)


def _describe_stop(task: Task, replacement: Task | None) -> str:
    if replacement is None:
        name = f"{task.desired.namespace}/{task.desired.workload}"
        return f"has stopped but has not been replaced; run `cloudless workload explain {name}` to see why"
    outcome = "will stop when its node recovers" if task.state == "UNKNOWN" else "has stopped"
    return f"{outcome}; the replacement is task {replacement.desired.id} on node {replacement.desired.node_id}"
