"""Print the output of several services, each line after the name of its service and the number of its replica."""

from __future__ import annotations

import queue
import sys
import threading
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress

import click

from cloudless.cli.client.methods import GET_TASK
from cloudless.cli.client.sync_client import Client
from cloudless.cli.compose.deployed import list_tasks
from cloudless.cli.operations.logs import LineBuffer, read_logs
from cloudless.cli.operations.task_orders import ENDED
from cloudless.errors import AgentUnreachable, CloudlessError
from cloudless.rpc.v1.workload_pb2 import GetTaskRequest, ReadLogsRequest

WAITING_MAX = 256
_NUMBER_WIDTH = len("-1")


def print_services(connect: Callable[[], Client], requests: Mapping[str, ReadLogsRequest], *, marked: bool) -> None:
    """Print all, one service after the other; what is followed, as it comes. A failure is raised last."""
    width = max(map(len, requests), default=0) + _NUMBER_WIDTH if marked else 0
    readers = [_read_lines(connect(), service, request, width) for service, request in requests.items()]
    follows = any(one.follow for one in requests.values())
    failures = []
    for item in _merge(readers) if follows else (item for reader in readers for item in reader):
        if isinstance(item, bytes):
            sys.stdout.buffer.write(item)
            sys.stdout.buffer.flush()
        else:
            failures.append(item)
            click.echo(item.message, err=True)
    if refused := [one for one in failures if not isinstance(one, AgentUnreachable)]:
        raise refused[0]
    if failures:
        raise AgentUnreachable("some output is missing")


def _merge(readers: list[Iterator[bytes | CloudlessError]]) -> Iterator[bytes | CloudlessError]:
    waiting: queue.Queue[bytes | CloudlessError | None] = queue.Queue(WAITING_MAX)

    def pump(reader: Iterator[bytes | CloudlessError]) -> None:
        try:
            for item in reader:
                waiting.put(item)
        finally:
            waiting.put(None)

    for reader in readers:
        threading.Thread(target=pump, args=(reader,), name="logs", daemon=True).start()
    for _ in readers:
        while (item := waiting.get()) is not None:
            yield item


def _read_lines(client: Client, service: str, request: ReadLogsRequest, width: int) -> Iterator[bytes | CloudlessError]:
    tasks: dict[str, tuple[bytes, LineBuffer]] = {}
    try:
        with client:
            past = _list_past_runs(client, request) if request.tail_lines >= 0 else set()
            for part in filter(None, read_logs(client, request)):
                # The oldest tasks are those left out.
                if part.task_id in past or 0 < part.tasks_left_out <= len(past):
                    continue
                if part.stream == "error":
                    yield AgentUnreachable(f"{service}: {part.data.decode(errors='replace')}")
                elif part.tasks_left_out:
                    click.echo(f"{service}: {part.tasks_left_out} more tasks have output that is not shown", err=True)
                else:
                    if part.task_id not in tasks:
                        buffer = LineBuffer(marked=False, timed=request.timestamps, terminal=sys.stdout.isatty())
                        tasks[part.task_id] = _mark(client, service, part.task_id, width), buffer
                    mark, buffer = tasks[part.task_id]
                    yield b"".join(mark + line for line in buffer.feed("", part.stream, part.data, part.at_ms))
    except CloudlessError as error:
        yield error
    yield b"".join(mark + line for mark, buffer in tasks.values() for line in buffer.flush())


def _list_past_runs(client: Client, request: ReadLogsRequest) -> set[str]:
    """Return the ended tasks that a later one has followed: the last lines of a replica are those of its last run."""
    tasks = list_tasks(client, request.namespace, request.workload)
    begun = [one for one in tasks if one.observed.started_at_ms]
    last = {one.desired.slot: one.desired.id for one in begun}
    return {one.desired.id for one in begun if one.state in ENDED} - set(last.values())


def _mark(client: Client, service: str, task_id: str, width: int) -> bytes:
    if not width:
        return b""
    name = service
    with suppress(CloudlessError):
        name = f"{service}-{client.call(GET_TASK, GetTaskRequest(task_id=task_id)).task.desired.slot + 1}"
    return f"{name:<{width}} | ".encode()
