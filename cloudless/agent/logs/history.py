"""Read the log history of a workload or task on this node, and report the output that is missing from it."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import AsyncGenerator, Iterator, Mapping, Sequence
from contextlib import aclosing
from datetime import UTC, datetime

from cloudless.adapters.log_merge import merge_by_time
from cloudless.agent.logs.archive import SEGMENTS_MAX, LogArchive
from cloudless.agent.logs.archive_format import AGE_LIMIT, LOW_DISK, ROTATED, SIZE_LIMIT, Gap, Owner, Segment
from cloudless.agent.logs.retention import LogRetention
from cloudless.agent.logs.task_history import HistoryQuery, TaskHistory
from cloudless.agent.tasks.runner import TaskRunner
from cloudless.rpc.v1.agent_pb2 import ReadLogHistoryResponse

EXECUTOR_READERS_MAX = 50
"""Each task that is read from an executor needs open files or a Docker connection during the whole request."""
FILES_LISTED_MAX = 5
_UPGRADE = "upgrade"
_CONTIGUOUS_MS = 1_000
"""If output starts this soon after the start of the requested range, log rotation has not shortened the range."""


async def read_history(
    runner: TaskRunner, retention: LogRetention, query: HistoryQuery
) -> AsyncGenerator[ReadLogHistoryResponse, None]:
    """Yield the requested output in time order, followed by the errors and notices."""
    archive = retention.archive
    try:
        segments, gaps = await asyncio.to_thread(archive.list_files, query.owner)
    except OSError as error:
        segments, gaps = [], []
        yield _build_notice(f"the retained logs in {archive.directory} cannot be read: {error.strerror or error}")
    histories = _list_histories(runner, archive, query, segments)
    for task_id in [id for id, history in histories.items() if history.uses_executor][EXECUTOR_READERS_MAX:]:
        del histories[task_id]
        yield _build_notice(f"there are too many tasks to include task {task_id}; run `cloudless task logs {task_id}`")
    sources = [(history.start_ms, _read_task(task_id, history)) for task_id, history in histories.items()]
    async with aclosing(merge_by_time(sources)) as merged:
        async for response in merged:
            yield response
    for task_id, history in histories.items():
        if history.error:
            yield ReadLogHistoryResponse(task_id=task_id, stream="error", data=history.error.encode())
    if upgrade_ms := await asyncio.to_thread(archive.find_upgrade_ms):
        gaps.append(Gap("", 0, 0, 0, upgrade_ms, _UPGRADE))
    notices = list(_describe_missing_output(archive, query, histories, gaps))
    if not notices and query.task_id and not _has_task(runner, query.task_id, (*segments, *gaps)):
        notices.append(f"the node has no logs of task {query.task_id}")
    for text in notices:
        yield _build_notice(text)


def _has_task(runner: TaskRunner, task_id: str, files: Sequence[Segment | Gap]) -> bool:
    return task_id in runner.tasks or any(file.task_id == task_id for file in files)


def _list_histories(
    runner: TaskRunner, archive: LogArchive, query: HistoryQuery, segments: Sequence[Segment]
) -> dict[str, TaskHistory]:
    tasks = {task.id: task for task in runner.tasks.values() if Owner.of(task.desired) == query.owner}
    segments_by_task = defaultdict(list)
    for segment in segments:
        segments_by_task[segment.task_id].append(segment)
    return {
        id: TaskHistory(archive, query, segments_by_task[id], tasks.get(id), runner.find_executor(id))
        for id in ([query.task_id] if query.task_id else sorted(tasks.keys() | segments_by_task.keys()))
    }


async def _read_task(task_id: str, history: TaskHistory) -> AsyncGenerator[ReadLogHistoryResponse, None]:
    async with aclosing(history.read()) as chunks:
        async for chunk in chunks:
            yield ReadLogHistoryResponse(
                task_id=task_id,
                stream=chunk.stream,
                data=chunk.data,
                at_ms=chunk.at_ms,
                attempt=chunk.attempt,
                slot=history.slot,
            )


def _build_notice(text: str) -> ReadLogHistoryResponse:
    return ReadLogHistoryResponse(stream="notice", data=text.encode())


def _describe_missing_output(
    archive: LogArchive, query: HistoryQuery, histories: Mapping[str, TaskHistory], recorded: Sequence[Gap]
) -> Iterator[str]:
    """Yield one notice for each reason why requested output is missing, and one for each unreadable file."""
    gaps = [*recorded, *(gap for history in histories.values() for gap in history.rotation_gaps)]
    by_reason: dict[str, Gap] = {}
    for gap in gaps:
        if _is_requested(gap, query, histories.get(gap.task_id or query.task_id)):
            by_reason[gap.reason] = by_reason.get(gap.reason, gap).merge(gap)
    for reason, gap in by_reason.items():
        # A gap does not prove a loss: the executor may still have an attempt that the archive has removed.
        time_range = _format_range(gap.first_ms, gap.last_ms)
        yield f"some output {time_range} may be missing, because {_explain(reason, archive)}"
    unreadable = [item for history in histories.values() for item in history.unreadable.items()]
    for segment, reason in unreadable[:FILES_LISTED_MAX]:
        yield (
            f"some output of task {segment.task_id} {_format_range(segment.first_ms, segment.last_ms)} is missing, "
            f"because the file {archive.get_path(query.owner, segment)} {reason}"
        )
    if len(unreadable) > FILES_LISTED_MAX:
        yield f"{len(unreadable) - FILES_LISTED_MAX} more files with retained logs cannot be read"


def _is_requested(gap: Gap, query: HistoryQuery, history: TaskHistory | None) -> bool:
    """Return whether a gap affects the requested output. `history` is the task that the gap or the query refers to."""
    since_ms = history.needed_since_ms if history else query.since_ms
    if gap.last_ms < since_ms + (_CONTIGUOUS_MS if gap.reason == ROTATED and since_ms else 0):
        return False
    if 0 < query.until_ms <= gap.first_ms:
        return False
    if not gap.task_id:
        # The archive removes the oldest output first, so a task that still has its start has lost nothing.
        return history is None or (query.attempt or 1) not in history.whole_attempts
    attempts = range(gap.first_attempt, gap.last_attempt + 1)
    if query.task_id not in ("", gap.task_id) or (query.attempt and query.attempt not in attempts):
        return False
    needed = [query.attempt] if query.attempt else attempts
    return gap.reason == ROTATED or history is None or not history.executor_attempts.issuperset(needed)


def _explain(reason: str, archive: LogArchive) -> str:
    return {
        SIZE_LIMIT: f"the node retains at most {archive.bytes_max >> 20} MiB of logs (CLOUDLESS_LOG_RETENTION_MB) in "
        f"at most {SEGMENTS_MAX} files",
        AGE_LIMIT: f"the node retains logs for {archive.age_max_s / 86_400:g} days (CLOUDLESS_LOG_RETENTION_DAYS)",
        LOW_DISK: "the node was low on disk space",
        ROTATED: "a task's log reached its size limit (`logSize` in the manifest)",
        _UPGRADE: "the node did not retain logs until it was upgraded",
    }.get(reason, "the agent could not copy it before it was deleted")


def _format_range(first_ms: int, last_ms: int) -> str:
    first, last = (f"{datetime.fromtimestamp(ms / 1000, UTC):%Y-%m-%dT%H:%M:%SZ}" for ms in (first_ms, last_ms))
    return f"from before {last}" if not first_ms else f"from {first}" + (f" to {last}" if last != first else "")
