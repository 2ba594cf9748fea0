"""Read the logs of several services as one stream."""

from __future__ import annotations

import heapq
import itertools
import queue
import threading
from collections.abc import Generator, Iterator, Mapping, Sequence
from contextlib import suppress
from contextvars import copy_context
from typing import NamedTuple

from cloudless.client.compose.deployed_project import list_tasks
from cloudless.client.operations.tasks.logs import LineSplitter, LogLine, read_logs
from cloudless.client.operations.tasks.queries import TERMINAL_STATES
from cloudless.client.progress import report
from cloudless.client.transport.cancellation import Canceled, CancelScope, on_cancel, raise_if_canceled
from cloudless.client.transport.concurrency import start_in_thread
from cloudless.client.transport.rpc_catalog import GET_TASK
from cloudless.client.transport.sync_client import Client
from cloudless.errors import AgentUnreachable, CloudlessError
from cloudless.rpc.v1.workload_pb2 import GetTaskRequest, ReadLogsRequest, ReadLogsResponse, Task

QUEUE_SIZE_MAX = 256
READ_AHEAD_TASKS_MAX = 32
"""Half of the log streams that one node accepts."""


class ServiceOutput(NamedTuple):
    """Complete log lines of one task. `slot` is None if it is unknown or was not requested."""

    service: str
    slot: int | None
    lines: list[LogLine]


class _Item(NamedTuple):
    content: ServiceOutput | CloudlessError | None
    at_ms: int = 0


_END_OF_HISTORY = _Item(None, -1)


def read_service_logs(
    client: Client, requests: Mapping[str, ReadLogsRequest], *, with_slots: bool = False
) -> Generator[ServiceOutput, None, None]:
    """Yield the logs of services in one namespace. Close the generator to stop its threads.

    A log history is merged in time order. Otherwise, the services are yielded one after another. In follow mode, new
    lines are yielded as they arrive. Errors are reported immediately, but are raised only after all output.
    """
    scope, failures = CancelScope(), []
    tasks = _map_tasks(client, list(requests.values()))
    readers = [
        _bind_to_scope(_read_lines(client, service, request, tasks[request.workload], with_slots), scope)
        for service, request in requests.items()
    ]
    has_history = any(request.history for request in requests.values())
    if has_history:
        readers = list(map(_read_ahead, readers))
    if any(request.follow for request in requests.values()):
        items = _merge(readers, scope)
    else:
        items = _read_in_turn(readers, [len(tasks[request.workload]) for request in requests.values()])
    if has_history:
        histories = (itertools.takewhile(lambda item: item is not _END_OF_HISTORY, reader) for reader in readers)
        items = itertools.chain(heapq.merge(*histories, key=lambda item: item.at_ms), items)
    try:
        with on_cancel(scope.cancel):
            for content, _ in items:
                if isinstance(content, CloudlessError):
                    failures.append(content)
                    report(content.message)
                elif content is not None and content.lines:
                    yield content
    finally:
        scope.cancel()
    raise_if_canceled()
    if errors := [failure for failure in failures if not isinstance(failure, AgentUnreachable)]:
        raise errors[0]
    if failures:
        raise AgentUnreachable("the logs of some current or replaced containers could not be read")


def _bind_to_scope(reader: Iterator[_Item], scope: CancelScope) -> Iterator[_Item]:
    """Run `reader` in `scope` and with the current progress handler, regardless of the thread that reads it."""
    with scope.activate():
        context = copy_context()
    return iter(lambda: context.run(next, reader), None)


def _read_in_turn(readers: Sequence[Iterator[_Item]], task_counts: Sequence[int]) -> Iterator[_Item]:
    """Yield the items of one reader after another, and open as many streams together as the nodes accept."""
    batch: list[Iterator[_Item]] = []
    open_count = 0
    for reader, task_count in zip(readers, task_counts, strict=True):
        if open_count + task_count > READ_AHEAD_TASKS_MAX:
            yield from itertools.chain(*batch)
            batch, open_count = [], 0
        batch.append(_read_ahead(reader))
        open_count += task_count
    yield from itertools.chain(*batch)


def _read_ahead(reader: Iterator[_Item]) -> Iterator[_Item]:
    """Open the stream of `reader` now, so that the round trips of the services overlap."""
    first = start_in_thread(list, itertools.islice(reader, 1))

    def read() -> Iterator[_Item]:
        yield from first.result()
        yield from reader

    return read()


def _merge(readers: list[Iterator[_Item]], scope: CancelScope) -> Iterator[_Item]:
    """Read each reader in its own thread, and yield the items as they arrive. The threads end with `scope`."""
    pending: queue.SimpleQueue[_Item | Exception | None] = queue.SimpleQueue()
    capacity = threading.Semaphore(QUEUE_SIZE_MAX)

    def pump(reader: Iterator[_Item]) -> None:
        try:
            with suppress(Canceled), scope.on_cancel(lambda: capacity.release(len(readers))):
                for item in reader:
                    capacity.acquire()
                    if scope.canceled:
                        return
                    pending.put(item)
        except Exception as error:
            pending.put(error)
        finally:
            pending.put(None)

    for reader in readers:
        threading.Thread(target=pump, args=(reader,), name="logs", daemon=True).start()
    for _ in readers:
        while (item := pending.get()) is not None:
            if isinstance(item, Exception):
                raise item
            capacity.release()
            yield item


def _read_lines(
    client: Client, service: str, request: ReadLogsRequest, tasks: Sequence[Task], with_slots: bool
) -> Iterator[_Item]:
    splitter = LineSplitter()
    slots: dict[str, int | None] = {}
    past = _list_past_runs(tasks) if request.tail_lines >= 0 else set()
    try:
        for chunk in filter(None, read_logs(client, request, f"service {service}: ")):
            # The tasks that the server omits are the oldest ones.
            if chunk.task_id in past or 0 < chunk.tasks_left_out <= len(past):
                continue
            if chunk.history_complete:
                yield _END_OF_HISTORY
            elif chunk.stream == "error":
                yield _Item(AgentUnreachable(f"{service}: {chunk.data.decode(errors='replace')}"))
            elif chunk.tasks_left_out:
                report(f"service {service}: omitted the logs of {chunk.tasks_left_out} additional containers")
            else:
                if chunk.task_id not in slots:
                    slots[chunk.task_id] = _find_slot(client, chunk) if with_slots else None
                lines = splitter.feed(chunk.task_id, chunk.stream, chunk.data, chunk.at_ms)
                yield _Item(ServiceOutput(service, slots[chunk.task_id], lines), chunk.at_ms)
    except CloudlessError as error:
        yield _Item(error)
    for line in splitter.flush():
        yield _Item(ServiceOutput(service, slots[line.task_id], [line]))


def _map_tasks(client: Client, requests: Sequence[ReadLogsRequest]) -> dict[str, list[Task]]:
    """Return the tasks of each workload, oldest first. A log history does not depend on them."""
    tasks = [] if all(request.history for request in requests) else list_tasks(client, requests[0].namespace)
    names = (request.workload for request in requests)
    return {name: [task for task in tasks if task.desired.workload == name] for name in names}


def _list_past_runs(tasks: Sequence[Task]) -> set[str]:
    """Return the IDs of the terminated tasks that have been replaced by a newer task.

    `--tail` shows only the most recent run of each replica.
    """
    started = [task for task in tasks if task.observed.started_at_ms]
    last = {task.desired.slot: task.desired.id for task in started}
    return {task.desired.id for task in started if task.state in TERMINAL_STATES} - set(last.values())


def _find_slot(client: Client, chunk: ReadLogsResponse) -> int | None:
    if chunk.HasField("slot"):
        return chunk.slot
    with suppress(CloudlessError):
        return client.call(GET_TASK, GetTaskRequest(task_id=chunk.task_id)).task.desired.slot
    return None
