"""Copy the output of each finished attempt from its executor to the node's log archive.

Copies run in the background and never delay a stop or a restart. An executor keeps an attempt's output until the second
next attempt starts, which is normally enough time. Only the cleanup of a finished task waits for its copies. Output
that cannot be retained is recorded as a gap, and never affects the task.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import aclosing, suppress
from typing import NamedTuple

from loguru import logger

from cloudless.agent.logs.archive import LogArchive
from cloudless.agent.logs.archive_format import (
    COPY_FAILED,
    LOW_DISK,
    SEGMENT_BYTES,
    SIZE_LIMIT,
    Gap,
    Owner,
    Segment,
    encode_chunk,
    encode_segment,
)
from cloudless.agent.logs.attempt_reader import AttemptReader
from cloudless.agent.tasks.log_hooks import LogHooks
from cloudless.agent.tasks.runner import TaskRunner
from cloudless.core.model import TaskDesired, TaskState
from cloudless.core.tasks.state_machine_types import LocalTask
from cloudless.core.tasks.state_transitions import is_final
from cloudless.errors import ExecutorUnavailable, NotFound, TemporaryError
from cloudless.ports import Clock

COPIES_MAX = 3
COPY_FAILURES_MAX = 3
COPY_RETRY_S = 2.0
REMOVAL_WAIT_S = 60.0
DISK_CHECK_PERIOD_S = 2.0
PRUNE_PERIOD_S = 600.0


class _FinishedAttempt(NamedTuple):
    """An attempt to copy. The times are 0 if the agent did not observe the exit, so the attempt may never have run."""

    task: TaskDesired
    number: int
    started_ms: int = 0
    finished_ms: int = 0


class _LowDiskError(Exception):
    """The disk has too little free space for retained logs."""


class LogRetention(LogHooks):
    """Maintains the log archive."""

    def __init__(self, archive: LogArchive, get_runner: Callable[[], TaskRunner], clock: Clock) -> None:
        self.archive = archive
        self._get_runner = get_runner
        self._clock = clock
        self._latest_copied: dict[str, int] = {}
        self._copies: dict[asyncio.Task[None], str] = {}
        self._copy_slots = asyncio.Semaphore(COPIES_MAX)
        self._writing = asyncio.Lock()

    async def load(self) -> None:
        with suppress(OSError):  # the first copy tries again and logs the error
            await self._write(lambda _: self.archive.create())

    def after_step(self, task: LocalTask) -> None:
        if task.id not in self._latest_copied:
            self._latest_copied[task.id] = 0
            if task.attempt > 1:  # the previous agent process may have exited before it copied this attempt
                self._start_copy(_FinishedAttempt(task.desired, task.attempt - 1))
        if has_finished_attempt(task) and task.started_at_ms and task.attempt > self._latest_copied[task.id]:
            self._start_copy(_FinishedAttempt(task.desired, task.attempt, task.started_at_ms, task.finished_at_ms))

    async def before_remove(self, task_id: str) -> None:
        if copies := [copy for copy, copied_id in self._copies.items() if copied_id == task_id]:
            await asyncio.wait(copies, timeout=REMOVAL_WAIT_S)

    def forget(self, task_id: str) -> None:
        self._latest_copied.pop(task_id, None)

    async def release_space(self) -> None:
        """Remove retained logs if the disk is low on space. Call this before removing anything more valuable."""
        with suppress(OSError):
            if self.archive.used_bytes and any(await asyncio.to_thread(self.archive.measure_shortage)):
                await self._prune()

    async def run(self) -> None:
        """Enforce the limits of the archive until canceled."""
        try:
            while True:
                await self._prune()
                for _ in range(round(PRUNE_PERIOD_S / DISK_CHECK_PERIOD_S)):
                    await self._clock.sleep(DISK_CHECK_PERIOD_S)
                    await self.release_space()
        finally:
            for copy in list(self._copies):
                copy.cancel()

    async def _prune(self) -> None:
        try:
            await self._write(self.archive.prune)
        except OSError as error:
            logger.warning("cannot remove old logs from {}: {}", self.archive.directory, error.strerror or error)

    async def _write(self, change: Callable[[float], None]) -> None:
        """Apply a change to the archive in a thread. The change receives the current time in seconds."""
        async with self._writing:
            await asyncio.to_thread(change, self._clock.wall_ms() / 1000)

    def _start_copy(self, attempt: _FinishedAttempt) -> None:
        self._latest_copied[attempt.task.id] = attempt.number
        copy = asyncio.create_task(self._retain(attempt))
        self._copies[copy] = attempt.task.id
        copy.add_done_callback(self._copies.pop)

    async def _retain(self, attempt: _FinishedAttempt) -> None:
        """Copy an attempt's output, or record why it is missing."""
        task, number = attempt.task, attempt.number
        lost = Gap(task.id, number, number, attempt.started_ms, attempt.finished_ms or self._clock.wall_ms(), "")
        try:
            gap = await self._copy_with_retry(attempt) if self.archive.bytes_max else lost._replace(reason=SIZE_LIMIT)
        except _LowDiskError:
            gap = lost._replace(reason=LOW_DISK)
        except NotFound:
            gap = lost._replace(reason=COPY_FAILED) if attempt.started_ms else None
        except Exception as error:  # no failure of the retention may stop the agent
            logger.warning("cannot retain the logs of attempt {} of task {task}: {}", number, error, task=task.id)
            gap = lost._replace(reason=COPY_FAILED)
        if gap is not None:
            with suppress(OSError):
                await self._write(lambda now_s: self.archive.add_gap(Owner.of(task), gap, now_s))

    async def _copy_with_retry(self, attempt: _FinishedAttempt) -> Gap | None:
        """Copy an attempt's output. While the executor is unavailable, retry until the task has been removed."""
        failures = 0
        while True:
            try:
                async with self._copy_slots:
                    return await self._copy(attempt)
            except TemporaryError as error:
                failures += not isinstance(error, ExecutorUnavailable)
                if failures >= COPY_FAILURES_MAX or attempt.task.id not in self._latest_copied:
                    raise
            await self._clock.sleep(COPY_RETRY_S)

    async def _copy(self, attempt: _FinishedAttempt) -> Gap | None:
        """Copy an attempt's output unless the archive has it. Return the gap that log rotation has left, if any."""
        task = attempt.task
        segments, _ = await asyncio.to_thread(self.archive.list_files, Owner.of(task))
        if any(s.is_last and (s.task_id, s.attempt) == (task.id, attempt.number) for s in segments):
            return None
        executor = self._get_runner().find_executor(task.id)
        if executor is None:
            raise ExecutorUnavailable(f"the {task.spec.executor.value} executor is not available")
        reader = AttemptReader(executor, task, attempt.number, finished=True)
        number, first_ms, last_ms, pending = 0, 0, attempt.started_ms, bytearray()
        async with aclosing(reader.read()) as chunks:
            async for chunk in chunks:
                if len(pending) >= SEGMENT_BYTES:
                    await self._add(task, Segment(task.id, attempt.number, number, first_ms, last_ms, False), pending)
                    number, first_ms, pending = number + 1, 0, bytearray()
                first_ms, last_ms = first_ms or chunk.at_ms, max(last_ms, chunk.at_ms)
                pending += encode_chunk(chunk)
        await self._add(task, Segment(task.id, attempt.number, number, first_ms or last_ms, last_ms, True), pending)
        gap = reader.find_rotation_gap()
        return gap._replace(first_ms=attempt.started_ms) if gap else None

    async def _add(self, task: TaskDesired, segment: Segment, chunks: bytearray) -> None:
        def add(now_s: float) -> None:
            if any(self.archive.measure_shortage()):
                raise _LowDiskError
            self.archive.add_segment(Owner.of(task), segment, encode_segment(task.slot, chunks), now_s)

        await self._write(add)


def has_finished_attempt(task: LocalTask) -> bool:
    """Return whether the task's latest attempt can produce no more output."""
    return task.state is TaskState.BACKOFF or is_final(task.state)
