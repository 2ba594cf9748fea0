"""Describe why tasks failed: the last log lines of a failed task, and the recent crashes of a workload."""

from __future__ import annotations

import re
import time
from collections.abc import Iterable, Sequence

from cloudless.client.operations.tasks.queries import list_tasks
from cloudless.client.progress import report
from cloudless.client.transport.rpc_catalog import LIST_EVENTS, READ_LOGS
from cloudless.client.transport.sync_client import Client
from cloudless.core.text.control_characters import escape_controls
from cloudless.core.text.durations import format_age
from cloudless.errors import AgentUnreachable, CloudlessError
from cloudless.rpc.v1.common_pb2 import ReadOptions
from cloudless.rpc.v1.event_pb2 import ListEventsRequest
from cloudless.rpc.v1.objects_pb2 import EventRecord, WorkloadRecord
from cloudless.rpc.v1.workload_pb2 import ReadLogsRequest, Task

_COLOR_CODE = re.compile(r"\x1b\[[0-9;:]*m")
LINES_MAX = 5
CRASHES_MAX = 5
EVENTS_MAX = 1000
CHARACTERS_MAX = 200
READ_TIMEOUT_S = 5.0
STEADY_MS = 60_000
"""A task that has run this long since its last failure is considered recovered."""


def report_last_output(client: Client, namespace: str, name: str, generation: int = 0) -> None:
    """Report the last log lines of a failed task as progress events.

    Call this function before reporting that a wait for the workload has failed.
    """
    for line in describe_last_output(client, namespace, name, generation):
        report(line)


def describe_last_output(client: Client, namespace: str, name: str, generation: int = 0) -> list[str]:
    """Return the last output lines of a workload's failed task, and the command that shows the full log.

    If several tasks failed, the task with the most restarts is used. A nonzero `generation` selects only tasks of that
    template, including stopped tasks. The result is empty if no task failed after starting, or if the tasks cannot be
    listed.
    """
    try:
        tasks = list_tasks(client, namespace, name, include_terminated=True)
    except CloudlessError:
        return []
    failed = find_failed(tasks, int(time.time() * 1000), generation)
    return _describe_output(client, failed) if failed is not None else []


def find_failed(tasks: Iterable[Task], now_ms: int, generation: int = 0) -> Task | None:
    """Return the failing task with the most restarts, or None if no task is failing."""
    newest: dict[int, Task] = {}
    for task in sorted(tasks, key=lambda task: task.desired.created_at_ms):
        if generation in (0, task.desired.task_generation):
            newest[task.desired.slot] = task
    failed = [task for task in newest.values() if _has_failed(task, now_ms, stopped_too=generation > 0)]
    return max(failed, key=lambda task: task.observed.restarts, default=None)


def _has_failed(task: Task, now_ms: int, *, stopped_too: bool) -> bool:
    observed = task.observed
    if _is_starting_or_running(task):
        restarts = (
            observed.retries if observed.HasField("retries") else observed.restarts
        )  # excludes restarts requested by a user
        return restarts > 0 and (not observed.ready or now_ms - observed.started_at_ms < STEADY_MS)
    ended = ("BACKOFF", "FAILED", "STOPPED") if stopped_too else ("BACKOFF", "FAILED")
    return task.state in ended and observed.started_at_ms > 0


def _is_starting_or_running(task: Task) -> bool:
    return task.state in ("STARTING", "RUNNING")


def _describe_output(client: Client, task: Task) -> list[str]:
    name, running, restarted = task.desired.id, _is_starting_or_running(task), task.observed.restarts > 0
    command = f"`cloudless task logs {name}{' --previous' if restarted and task.state != 'FAILED' else ''}`"
    # A task that was waiting for a restart may have been started in the meantime.
    attempts = (True,) if running else (False, True) if restarted else (False,)
    try:
        lines = next(
            (lines for previous in attempts if (lines := read_last_lines(client, name, previous=previous))), []
        )
    except CloudlessError:
        return [f"run {command} to see the task's output"]
    if not lines:
        return [f"task {name} exited without printing any output"]
    return [f"last output of {name} (run {command} for more):", *(f"  {line}" for line in lines)]


def read_last_lines(client: Client, task_id: str, *, previous: bool) -> list[str]:
    """Return the last log lines from one run of a task. Lines from stdout come before lines from stderr. Raises
    CloudlessError.
    """
    request = ReadLogsRequest(task_id=task_id, tail_lines=LINES_MAX, previous=previous)
    output = {"stdout": b"", "stderr": b""}
    for part in client.stream(READ_LOGS, request, timeout_s=READ_TIMEOUT_S):
        if part.stream not in output:
            raise AgentUnreachable(part.data.decode(errors="replace"))
        output[part.stream] += part.data
    texts = (_COLOR_CODE.sub("", written.decode(errors="replace")) for written in output.values())
    lines = [line for text in texts for line in text.splitlines()]
    return [_shorten(escape_controls(line.rstrip())) for line in lines if line.strip()][-LINES_MAX:]


def _shorten(line: str) -> str:
    return line if len(line) <= CHARACTERS_MAX else f"{line[: CHARACTERS_MAX - 1]}…"


def list_crashes(client: Client, read: ReadOptions, workload: WorkloadRecord) -> list[EventRecord]:
    """Return the latest crash events of a workload, oldest first. The list is empty if the events cannot be read.

    Events of an earlier workload with the same name are omitted.
    """
    request = ListEventsRequest(read=read, subject=f"workload/{workload.namespace}/{workload.name}", limit=EVENTS_MAX)
    try:
        events = client.call(LIST_EVENTS, request).events
    except CloudlessError:
        return []
    crashes = [event for event in events if event.kind == "TaskCrashed" and event.at_ms >= workload.created_at_ms]
    return crashes[-CRASHES_MAX:]


def describe_crashes(events: Sequence[EventRecord]) -> list[str]:
    now_ms = round(time.time() * 1000)
    lines = [f"  {format_age(event.at_ms, now_ms)} ago: {escape_controls(event.message)}" for event in events]
    return ["recent crashes:", *lines] if lines else []
