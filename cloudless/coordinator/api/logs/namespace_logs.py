"""Merge the logs of all workloads in a namespace into one stream, because a browser can open only a few streams.

The existing output is sent in time order. In follow mode, the stream also includes workloads that are created later or
that run again after they have finished.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing
from typing import Protocol

from cloudless.adapters.log_merge import merge_by_time
from cloudless.coordinator.api.logs.source_selection import LogTarget, count_omitted_tasks
from cloudless.coordinator.api.state_access import StateAccess
from cloudless.core.state import Applied
from cloudless.rpc.v1.workload_pb2 import ReadLogsResponse

WORKLOADS_MAX = 50
QUEUE_LENGTH_MAX = 64
PREFETCH_LENGTH_MAX = 8
RESELECT_INTERVAL_S = 0.5

Responses = AsyncGenerator[ReadLogsResponse, None]


class LogStream(Protocol):
    """A source of logs. `run` continues where `read_history` or the previous `run` has ended."""

    def on_applied(self, applied: Applied) -> None: ...
    def read_history(self) -> Responses: ...
    def run(self) -> Responses: ...
    async def close(self) -> None: ...


class NamespaceLogStream:
    """A LogStream that combines the streams of a namespace's workloads."""

    def __init__(
        self,
        access: StateAccess,
        namespace: str,
        open_stream: Callable[[LogTarget], LogStream],
        is_following: Callable[[], bool],
    ) -> None:
        self._is_following = is_following
        self._access = access
        self._namespace = namespace
        self._open_stream = open_stream
        self._streams: dict[LogTarget, LogStream] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        self._queue: asyncio.Queue[ReadLogsResponse | Exception] = asyncio.Queue(QUEUE_LENGTH_MAX)
        self._has_reported_limit = False

    def on_applied(self, applied: Applied) -> None:
        for stream in self._streams.values():
            stream.on_applied(applied)

    async def read_history(self) -> Responses:
        targets, notices = self._add_workloads()
        for notice in notices:
            yield notice
        sources = [(0, self._prefetch_history(target)) for target in targets]
        async with aclosing(merge_by_time(sources)) as merged:
            async for response in merged:
                yield response

    async def run(self) -> Responses:
        for target in self._streams:
            self._pump(self._follow(target, is_new=False), self._queue)
        self._pump(self._discover_workloads(), self._queue)
        while not (response := await _take(self._queue)).history_complete:
            yield response

    async def close(self) -> None:
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        await asyncio.gather(*(stream.close() for stream in self._streams.values()))

    def _add_workloads(self) -> tuple[list[LogTarget], list[ReadLogsResponse]]:
        """Open a stream for each new workload. Return these workloads, and a notice if there are too many."""
        workloads = self._access.view.workloads
        keys = sorted(key for key in workloads if key[0] == self._namespace)
        targets = (LogTarget(*key, uid=workloads[key].record.uid) for key in keys)
        new = [target for target in targets if target not in self._streams]
        added = new[: WORKLOADS_MAX - len(self._streams)]
        self._streams |= {target: self._open_stream(target) for target in added}
        if added == new or self._has_reported_limit:
            return added, []
        self._has_reported_limit = True
        notice = f"only {WORKLOADS_MAX} workloads are included; read the logs of the other workloads separately"
        return added, [ReadLogsResponse(notice=notice)]

    async def _discover_workloads(self) -> Responses:
        """Follow new workloads. After the requested range has ended, wait for all others and mark the end."""
        while self._is_following():
            targets, notices = self._add_workloads()
            for target in targets:
                self._pump(self._follow(target, is_new=True), self._queue)
            for notice in notices:
                yield notice
            await asyncio.sleep(RESELECT_INTERVAL_S)
        if others := self._tasks - {asyncio.current_task()}:
            await asyncio.wait(others)
        yield ReadLogsResponse(history_complete=True)

    async def _follow(self, target: LogTarget, *, is_new: bool) -> Responses:
        stream = self._streams[target]
        if omitted := count_omitted_tasks(self._access.view, target):
            yield ReadLogsResponse(tasks_left_out=omitted)
        while (entry := self._access.view.workloads.get((target.namespace, target.workload))) is not None:
            if entry.record.uid != target.uid:
                break
            async with aclosing(stream.read_history() if is_new else stream.run()) as responses:
                async for response in responses:
                    yield response
            if not is_new and not self._is_following():
                break
            is_new = False
            await asyncio.sleep(RESELECT_INTERVAL_S)
        await self._streams.pop(target).close()

    def _prefetch_history(self, target: LogTarget) -> Responses:
        """Read a history in the background, so that the timeouts for an unreachable node do not add up."""
        queue: asyncio.Queue[ReadLogsResponse | Exception] = asyncio.Queue(PREFETCH_LENGTH_MAX)

        async def read() -> Responses:
            async with aclosing(self._streams[target].read_history()) as history:
                async for response in history:
                    yield response
            yield ReadLogsResponse(history_complete=True)

        async def drain() -> Responses:
            while not (response := await _take(queue)).history_complete:
                yield response

        self._pump(read(), queue)
        return drain()

    def _pump(self, responses: Responses, queue: asyncio.Queue[ReadLogsResponse | Exception]) -> None:
        async def copy() -> None:
            try:
                async with aclosing(responses):
                    async for response in responses:
                        await queue.put(response)
            except Exception as error:
                await queue.put(error)

        task = asyncio.create_task(copy(), name=f"logs-{self._namespace}")
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)


async def _take(queue: asyncio.Queue[ReadLogsResponse | Exception]) -> ReadLogsResponse:
    item = await queue.get()
    if isinstance(item, Exception):
        raise item
    return item
