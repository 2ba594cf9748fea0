"""Read all attempts of one task, from the log archive and from the task's executor."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Sequence
from contextlib import aclosing, suppress
from dataclasses import dataclass
from functools import partial

from cloudless.agent.logs.archive import LogArchive
from cloudless.agent.logs.archive_format import Gap, Owner, Segment, UnreadableSegmentError, decode_segment
from cloudless.agent.logs.attempt_reader import AttemptReader
from cloudless.agent.logs.chunk_ranges import count_lines, drop_after, has_passed, read_tail
from cloudless.agent.logs.retention import has_finished_attempt
from cloudless.core.tasks.state_machine_types import LocalTask
from cloudless.errors import ExecutorError, NotFound
from cloudless.ports import Executor, LogChunk

EXECUTOR_ATTEMPTS_MAX = 3
"""An executor has at most this many recent attempts: the two that it keeps, and one that it is about to delete."""

_Part = Segment | int
"""A segment in the archive, or the number of an attempt to read from the executor."""


@dataclass(frozen=True, slots=True, kw_only=True)
class HistoryQuery:
    """The output to read. An empty `task_id` selects all tasks of the workload, and `attempt` 0 selects all attempts.
    `tail_lines` applies to each task, and -1 selects all lines. `until_ms` 0 means no end.
    """

    owner: Owner
    task_id: str = ""
    attempt: int = 0
    since_ms: int = 0
    until_ms: int = 0
    tail_lines: int = -1


class TaskHistory:
    """The output of one task. `task` and `executor` are None if the task has left the node.

    After `read`, these attributes describe what was missing:

    - `error`: the reason why the executor could not be read.
    - `unreadable`: the segments that could not be read completely, each with the reason.
    - `rotation_gaps`: the output that the executor may have discarded.
    - `whole_attempts`: the attempts whose start is still available.
    - `executor_attempts`: the attempts that the executor still had, so that their absence from the archive is no gap.
    - `needed_since_ms`: the time before which no output was needed, because of `since_ms` or `tail_lines`.
    """

    def __init__(
        self,
        archive: LogArchive,
        query: HistoryQuery,
        segments: Sequence[Segment],
        task: LocalTask | None,
        executor: Executor | None,
    ) -> None:
        self._archive = archive
        self._query = query
        self._task = task
        self._executor = executor
        self._segments = [segment for segment in segments if query.attempt in (0, segment.attempt)]
        self.slot = task.desired.slot if task else 0
        self.error = ""
        self.unreadable: dict[Segment, str] = {}
        self.rotation_gaps: list[Gap] = []
        self.whole_attempts = {segment.attempt for segment in self._segments if segment.number == 0}
        self.executor_attempts: set[int] = set()
        self.needed_since_ms = query.since_ms
        self._has_ended = has_passed(query.until_ms)
        self._parts = self._list_parts()

    @property
    def start_ms(self) -> int:
        """A time before which the task has no output, or 0 if it is unknown."""
        first = self._parts[0] if self._parts else 0
        return first.first_ms if isinstance(first, Segment) else 0

    @property
    def uses_executor(self) -> bool:
        return any(isinstance(part, int) for part in self._parts)

    async def read(self) -> AsyncGenerator[LogChunk, None]:
        """Yield the task's output, oldest attempt first."""
        parts, tail_lines = await self._select_tail()
        is_cut = tail_lines >= 0
        for part in parts:
            async with aclosing(self._read_part(part, tail_lines)) as chunks:
                async for chunk in chunks:
                    if is_cut:
                        self.needed_since_ms, is_cut = chunk.at_ms + 1, False
                    yield chunk
            tail_lines = -1

    def _list_parts(self) -> list[_Part]:
        """List the parts in order. An attempt is read from the executor only if the archive does not have all of it."""
        complete = {segment.attempt for segment in self._segments if segment.is_last} & self.whole_attempts
        latest = self._task.attempt if self._task else 0
        recent = range(max(1, latest - EXECUTOR_ATTEMPTS_MAX + 1), latest + 1)
        live = [number for number in recent if number not in complete and self._query.attempt in (0, number)]
        archived = [s for s in self._segments if s.attempt not in live and s.last_ms >= self._query.since_ms]
        archived = [segment for segment in archived if not 0 < self._query.until_ms <= segment.first_ms]
        parts: list[_Part] = [*archived, *live]
        return sorted(parts, key=lambda part: part if isinstance(part, int) else part.attempt)

    async def _select_tail(self) -> tuple[list[_Part], int]:
        """Return the parts that contain the requested lines, and the number of lines to read from the first of these
        parts. The number is -1 if no line has to be omitted.
        """
        remaining = self._query.tail_lines
        for index in reversed(range(len(self._parts))) if remaining >= 0 else ():
            count = await count_lines(self._read_part(self._parts[index], -1 if self._has_ended else remaining))
            if count >= remaining:
                return self._parts[index:], remaining
            remaining -= count
        return self._parts, -1

    def _read_part(self, part: _Part, tail_lines: int) -> AsyncGenerator[LogChunk, None]:
        if not isinstance(part, int):
            return read_tail(partial(self._read_segments, [part]), tail_lines)
        if self._has_ended:
            return read_tail(partial(self._read_attempt, part, -1), tail_lines)
        return self._read_attempt(part, tail_lines)

    async def _read_attempt(self, attempt: int, tail_lines: int) -> AsyncGenerator[LogChunk, None]:
        task = self._task
        assert task is not None
        if self._executor is None:
            self.error = f"the {task.desired.spec.executor.value} executor is not available on this node"
            return
        finished = attempt < task.attempt or has_finished_attempt(task)
        reader = AttemptReader(self._executor, task.desired, attempt, finished=finished)
        try:
            # The output after the end is read too, because its amount shows whether the log was rotated.
            output = reader.read(since_ms=self._query.since_ms, tail_lines=tail_lines)
            async with aclosing(drop_after(output, self._query.until_ms)) as chunks:
                async for chunk in chunks:
                    yield chunk
        except NotFound:
            segments = await self._list_segments(attempt)
            async for chunk in read_tail(partial(self._read_segments, segments), tail_lines):
                yield chunk
        except (ExecutorError, OSError) as error:
            self.error = str(error)
        else:
            self.whole_attempts.add(attempt)
            self.executor_attempts.add(attempt)
            self.rotation_gaps += filter(None, [reader.find_rotation_gap()])

    async def _list_segments(self, attempt: int) -> list[Segment]:
        """List the segments of an attempt that the executor has deleted. They may be newer than this reader."""
        assert self._task is not None
        with suppress(OSError):
            segments, _ = await asyncio.to_thread(self._archive.list_files, self._query.owner)
            return [s for s in segments if (s.task_id, s.attempt) == (self._task.id, attempt)]
        return []

    async def _read_segments(self, segments: Sequence[Segment]) -> AsyncGenerator[LogChunk, None]:
        for segment in segments:
            try:
                content = await asyncio.to_thread(self._archive.get_path(self._query.owner, segment).read_bytes)
                for slot, chunk in decode_segment(content, segment.attempt):
                    self.slot = slot
                    if not (0 < chunk.at_ms < self._query.since_ms or 0 < self._query.until_ms <= chunk.at_ms):
                        yield chunk
            except UnreadableSegmentError as error:
                self.unreadable[segment] = str(error)
            except FileNotFoundError:
                self.unreadable[segment] = "was removed while the logs were being read"
            except OSError as error:
                self.unreadable[segment] = f"cannot be read: {error.strerror or error}"
