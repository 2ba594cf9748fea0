"""Stream task logs from agents and merge the logs into one response stream.

`source_selection` selects the tasks. When logs are followed, the selection is repeated whenever the workload's
tasks change, so it picks up the new tasks of an update and new attempts after a crash.

An unreachable agent does not block the output of other agents. The stream reports an error for the affected tasks. When
logs are followed, their output resumes once the agent is reachable again.

If all selected tasks have terminated, such as the runs of a job, their logs are sent sequentially, oldest first.

A request with `history` first receives the existing output of all attempts (see `history`). In follow mode, each
task's log then continues exactly where its history ended.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing, suppress
from dataclasses import dataclass
from functools import partial
from typing import Any

from loguru import logger

from cloudless.adapters.grpc.channel import Dialer
from cloudless.adapters.log_merge import group_into_batches
from cloudless.coordinator.api.agent_channels import connect_to_task_agent
from cloudless.coordinator.api.logs.cursor import LogCursor
from cloudless.coordinator.api.logs.history import HistoryReader, build_response, find_removed_task
from cloudless.coordinator.api.logs.namespace_logs import LogStream, NamespaceLogStream
from cloudless.coordinator.api.logs.source_selection import (
    LogSource,
    LogTarget,
    count_omitted_tasks,
    get_tail_lines,
    is_log_complete,
    list_replaced_offline_tasks,
    list_target_tasks,
    select_log_sources,
)
from cloudless.coordinator.api.logs.time_range import is_following, resolve_range
from cloudless.coordinator.api.state_access import StateAccess, deadline_s
from cloudless.coordinator.api.tasks import find_task
from cloudless.coordinator.api.workloads import find_workload
from cloudless.core.manifest import DEFAULT_NAMESPACE
from cloudless.core.state import Applied
from cloudless.core.state.cluster_view import require_supported_agent
from cloudless.errors import CloudlessError, FieldViolation, InvalidSpec, NotFound, Unavailable
from cloudless.rpc.v1 import agent_pb2
from cloudless.rpc.v1 import workload_pb2 as pb
from cloudless.rpc.v1.agent_pb2_grpc import AgentLogServiceStub

QUEUE_LENGTH_MAX = 64
RESELECT_INTERVAL_S = 0.2
"""Minimum interval between task selections, which limits the cost of a frequently changing workload."""
RECONNECT_DELAY_S = 1.0
"""Delay between attempts to reconnect to an agent while its logs are being followed."""
OVERLAP_S = 2.0
"""Seconds of already received output to request again after a reconnect.

The agent may receive the request late, and a duplicate line is better than a missing line.
"""
SINCE_MAX_S = 10 * 365 * 86_400.0


class LogHandlers:
    """Handle the WorkloadService RPC that streams logs."""

    def __init__(self, access: StateAccess, dialler: Dialer) -> None:
        self._access = access
        self._dialler = dialler

    async def ReadLogs(self, request: pb.ReadLogsRequest, context: Any) -> AsyncIterator[pb.ReadLogsResponse]:
        problems = list(_find_problems(request))
        if problems:
            raise InvalidSpec(problems)
        await self._access.replica.linearize(timeout_s=deadline_s(context))
        resolve_range(request)
        stream, omitted = await self._open_stream(request)
        if request.until_ms:
            yield pb.ReadLogsResponse(until_ms=request.until_ms)
        if request.history:
            yield pb.ReadLogsResponse(history_complete=False)
        if (request.follow or not request.history) and omitted:
            yield pb.ReadLogsResponse(tasks_left_out=omitted)
        stop_listening = self._access.replica.listen(stream.on_applied)
        try:
            if request.history:
                history = _send_in_batches(stream.read_history()) if request.batched else stream.read_history()
                async with aclosing(history):
                    async for part in history:
                        yield part
                yield pb.ReadLogsResponse(history_complete=True)
            if request.follow or not request.history:
                async for part in stream.run():
                    yield part
        finally:
            stop_listening()
            await stream.close()

    async def _open_stream(self, request: pb.ReadLogsRequest) -> tuple[LogStream, int]:
        """Return the stream for a request, and the number of tasks that exceed the stream's limit."""
        open_target = partial(_LogStream, self._access, self._dialler, request)
        if request.all_workloads:
            namespace = request.namespace or DEFAULT_NAMESPACE
            return NamespaceLogStream(self._access, namespace, open_target, partial(is_following, request)), 0
        target = await self._resolve_target(request)
        return open_target(target), count_omitted_tasks(self._access.view, target)

    async def _resolve_target(self, request: pb.ReadLogsRequest) -> LogTarget:
        view = self._access.view
        if not request.task_id:
            workload = find_workload(view, request.namespace, request.workload).record
            return LogTarget(workload.namespace, workload.name, uid=workload.uid)
        try:
            task = find_task(view, request.task_id).desired
        except NotFound:
            if not request.history:
                raise
            return await find_removed_task(view, request.task_id, request.namespace, self._dialler)
        return LogTarget(task.namespace, task.workload, task.id, task.workload_uid, task.node_id)


@dataclass(frozen=True, slots=True)
class _ReaderDone:
    """A queue marker that follows the last log chunk of a task."""

    task_id: str


class _LogStream:
    """The merged log stream of one caller.

    Each selected task has its own reader, and all readers write to one queue. A None in the queue triggers a new task
    selection.
    """

    def __init__(self, access: StateAccess, dialler: Dialer, request: pb.ReadLogsRequest, target: LogTarget) -> None:
        self._access = access
        self._dialler = dialler
        self._request = request
        self._target = target
        self._queue: asyncio.Queue[pb.ReadLogsResponse | _ReaderDone | None] = asyncio.Queue(QUEUE_LENGTH_MAX)
        self._readers: dict[str, asyncio.Task[None]] = {}
        self._read_attempts: dict[str, int] = {}
        self._last_received_s: dict[str, float] = {}
        self._output_gates: dict[str, asyncio.Event] = {}
        self._changed = asyncio.Event()
        self._first = True
        self._cursors: dict[str, LogCursor] = {}
        self._unread_task_ids: set[str] = set()
        self._started_s = asyncio.get_running_loop().time()

    def on_applied(self, applied: Applied) -> None:
        self._changed.set()
        if self._target.task_id and not self._readers and self._queue.empty() and not self._expects_output():
            self._queue.put_nowait(None)  # `compose run` waits for the end of the stream.

    async def read_history(self) -> AsyncGenerator[pb.ReadLogsResponse, None]:
        """Yield the existing output, and record where `run` has to continue."""
        view, self._first = self._access.view, False
        tasks = list(list_target_tasks(view, self._target))
        self._read_attempts = {task.id: task.observed.attempt for task in tasks if task.ended and task.observed}
        followed = {task.id for task in tasks if not task.ended} if self._request.follow else set()
        async with aclosing(HistoryReader(view, self._dialler, self._request, self._target).read()) as history:
            async for part in history:
                if part.stream == "error" and part.task_id in followed:
                    self._unread_task_ids.add(part.task_id)  # `run` reads the task again and reports the error
                    continue
                if part.stream != "error" and part.task_id and self._request.follow:
                    self._skip_sent(part.task_id, part)
                yield part

    def _skip_sent(self, task_id: str, chunk: Any) -> bytes:
        """Return the part of a chunk that the client has not received yet, and advance the task's cursor."""
        if task_id not in self._cursors:
            self._cursors[task_id] = LogCursor(chunk.attempt, chunk.at_ms)
        return self._cursors[task_id].advance(chunk.stream, chunk.attempt, chunk.at_ms, chunk.data)

    async def run(self) -> AsyncGenerator[pb.ReadLogsResponse, None]:
        """Yield log chunks until all logs have been read. In follow mode, continue until the tasks can produce no more
        output, or until the requested range has ended.
        """
        watcher = asyncio.create_task(self._trigger_reselection()) if self._request.follow else None
        try:
            notices = self._describe_skipped_tasks() if self._first else []
            self._start_readers()
            for notice in notices:
                yield pb.ReadLogsResponse(notice=notice)
            while self._readers or self._expects_output():
                part = await self._queue.get()
                if isinstance(part, pb.ReadLogsResponse):
                    yield part
                    continue
                if part is not None:
                    del self._readers[part.task_id]
                if is_following(self._request):
                    self._start_readers()
        finally:
            if watcher is not None:
                watcher.cancel()

    def _describe_skipped_tasks(self) -> list[str]:
        view = self._access.view
        skipped = list_replaced_offline_tasks(view, list(list_target_tasks(view, self._target)))
        node_ids = sorted({task.desired.node_id for task in skipped})
        return [f"the logs of replaced tasks are missing, because node {node_id} is offline" for node_id in node_ids]

    def _expects_output(self) -> bool:
        return is_following(self._request) and not is_log_complete(self._access.view, self._target, self._read_attempts)

    async def close(self) -> None:
        readers = list(self._readers.values())
        for reader in readers:
            reader.cancel()
        await asyncio.gather(*readers, return_exceptions=True)

    def _start_readers(self) -> None:
        """Start a log reader for each task that was newly selected for the log request."""
        sources = select_log_sources(
            self._access.view, self._target, self._read_attempts, self._readers, first=self._first
        )
        self._first = False
        if not self._request.follow and all(source.task.ended for source in sources):
            self._output_gates = {source.task.id: asyncio.Event() for source in sources}
            self._unblock_next_reader()
        for source in sources:
            reader = asyncio.create_task(self._run_reader(source), name=f"logs-{source.task.id}")
            self._readers[source.task.id] = reader

    def _unblock_next_reader(self) -> None:
        """Unblock the next log reader that is waiting to send output to the client."""
        if waiting := next((gate for gate in self._output_gates.values() if not gate.is_set()), None):
            waiting.set()

    async def _put(self, task_id: str, part: pb.ReadLogsResponse | _ReaderDone) -> None:
        """Add an item from a task's log reader to the output queue. If the output is sequential, wait for the earlier
        readers first.
        """
        if (gate := self._output_gates.get(task_id)) is not None:
            await gate.wait()
        await self._queue.put(part)

    async def _trigger_reselection(self) -> None:
        """Select the tasks again whenever the cluster state changes, and at the end of the range."""
        until_s = self._request.until_ms / 1000
        while True:
            with suppress(TimeoutError):
                await asyncio.wait_for(self._changed.wait(), until_s - time.time() if until_s else None)
            self._changed.clear()
            await self._queue.put(None)
            await asyncio.sleep(RESELECT_INTERVAL_S)

    async def _run_reader(self, source: LogSource) -> None:
        task_id = source.task.id
        self._read_attempts[task_id] = max(self._read_attempts.get(task_id, 0), source.attempt)
        try:
            await self._stream_with_reconnect(source)
        except NotFound as error:
            if self._request.follow and not source.may_have_output:
                # The task has no output yet. Select it again once it has started.
                self._read_attempts[task_id] = source.attempt - 1
            elif self._request.previous and not self._target.task_id:
                pass  # the task never restarted; for a workload, only restarted tasks are relevant
            elif source.started:
                await self._send_error(task_id, str(error))
        except CloudlessError as error:
            await self._send_error(task_id, str(error))
        except Exception as error:  # keep streaming the other tasks; cancellation is not reported
            logger.exception("cannot read the logs of task {task}", task=task_id)
            await self._send_error(task_id, repr(error))
        await self._put(task_id, _ReaderDone(task_id))
        self._unblock_next_reader()

    async def _send_error(self, task_id: str, message: str) -> None:
        await self._put(task_id, pb.ReadLogsResponse(task_id=task_id, stream="error", data=message.encode()))

    async def _stream_with_reconnect(self, source: LogSource) -> None:
        """Stream a task's logs from its agent. In follow mode, reconnect if the agent becomes unreachable.

        Raises CloudlessError.
        """
        reported = False
        self._last_received_s.pop(source.task.id, None)
        if self._request.until_ms:
            require_supported_agent(self._access.view, source.task.desired.node_id, "end a log at a given time")
        while True:
            try:
                return await (self._continue_history if self._request.history else self._stream_from_agent)(source)
            except Unavailable as error:  # includes an agent that is still starting
                if not self._expects_output():
                    raise
                if not reported:
                    await self._send_error(source.task.id, str(error))
                reported = True
            await asyncio.sleep(RECONNECT_DELAY_S)

    async def _stream_from_agent(self, source: LogSource) -> None:
        request, task_id, now_s = self._request, source.task.id, asyncio.get_running_loop().time
        last_received_s = self._last_received_s.get(task_id)
        from_start = source.from_start or last_received_s is not None
        async with connect_to_task_agent(self._access.view, source.task, self._dialler) as channel:
            # Compute this after connecting: `since_s` is relative to the request, and connecting can be slow.
            since_s = request.since_s if last_received_s is None else now_s() - last_received_s + OVERLAP_S
            call = AgentLogServiceStub(channel).ReadTaskLogs(  # type: ignore[no-untyped-call]
                agent_pb2.ReadTaskLogsRequest(
                    task_id=task_id,
                    tail_lines=-1 if from_start else get_tail_lines(request),
                    follow=request.follow,
                    since_s=since_s,
                    since_ms=request.since_ms if last_received_s is None else 0,
                    until_ms=request.until_ms,
                    timestamps=request.timestamps,
                    previous=request.previous,
                )
            )
            async for chunk in call:
                self._read_attempts[task_id] = max(self._read_attempts[task_id], chunk.attempt)
                self._last_received_s[task_id] = now_s()
                part = pb.ReadLogsResponse(
                    task_id=task_id,
                    stream=chunk.stream,
                    data=chunk.data,
                    at_ms=chunk.at_ms,
                    slot=source.task.desired.slot,
                )
                await self._put(task_id, part)

    async def _continue_history(self, source: LogSource) -> None:
        """Follow a task's log from the end of the output that the client has received."""
        task, request = source.task, self._request
        cursor = self._cursors.get(task.id)
        attempt, since_ms = cursor.resume() if cursor else (0, 0)
        async with connect_to_task_agent(self._access.view, task, self._dialler) as channel:
            elapsed_s = asyncio.get_running_loop().time() - self._started_s
            call = AgentLogServiceStub(channel).ReadTaskLogs(  # type: ignore[no-untyped-call]
                agent_pb2.ReadTaskLogsRequest(
                    task_id=task.id,
                    tail_lines=get_tail_lines(request) if task.id in self._unread_task_ids and not cursor else -1,
                    follow=True,
                    since_s=request.since_s + elapsed_s if request.since_s else 0,
                    since_ms=max(since_ms, request.since_ms),
                    until_ms=request.until_ms,
                    attempt=attempt,
                    timestamps=True,
                )
            )
            async for chunk in call:
                self._read_attempts[task.id] = max(self._read_attempts[task.id], chunk.attempt)
                chunk.data = self._skip_sent(task.id, chunk)
                if chunk.data:
                    await self._put(task.id, build_response(task.id, task.desired.slot, chunk))


async def _send_in_batches(
    responses: AsyncGenerator[pb.ReadLogsResponse, None],
) -> AsyncGenerator[pb.ReadLogsResponse, None]:
    async with aclosing(group_into_batches(responses)) as batches:
        async for batch in batches:
            yield pb.ReadLogsResponse(batch=pb.ReadLogsBatch(responses=batch))


def _find_problems(request: pb.ReadLogsRequest) -> list[FieldViolation]:
    problems = []
    if request.tail_lines < -1:
        problems.append(
            FieldViolation("tail_lines", "must be -1 (all retained lines), 0 (the default) or a positive number")
        )
    if request.previous and request.follow:
        problems.append(
            FieldViolation(
                "previous", "cannot be combined with `follow`, because a previous run of a task produces no new output"
            )
        )
    if request.previous and request.history:
        problems.append(FieldViolation("previous", "cannot be combined with `history`, which includes all attempts"))
    if request.all_workloads and (request.workload or request.task_id or not request.history):
        problems.append(
            FieldViolation("all_workloads", "requires `history`, and cannot be combined with a workload or task")
        )
    if request.attempt < 0:
        problems.append(FieldViolation("attempt", "must not be negative"))
    if request.attempt and (request.follow or not (request.history and request.task_id)):
        problems.append(
            FieldViolation("attempt", "requires `history` and `task_id`, and cannot be combined with `follow`")
        )
    if not 0 <= request.since_s <= SINCE_MAX_S:
        problems.append(FieldViolation("since_s", f"must be between 0 and {SINCE_MAX_S:g} seconds"))
    if request.since_ms < 0:
        problems.append(FieldViolation("since_ms", "must not be negative"))
    if request.until_ms and request.until_ms < max(0, request.since_ms):
        problems.append(FieldViolation("until_ms", "must not be negative or before `since_ms`"))
    return problems
