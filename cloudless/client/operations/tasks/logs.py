"""Read task logs as chunks or as lines. In follow mode, reading resumes after a coordinator fails.

A chunk may end in the middle of a line. The partial line is buffered until the next chunk of the same task and stream
arrives, unless the line is very long.
"""

from __future__ import annotations

import time
from collections.abc import Iterator
from typing import NamedTuple

from cloudless.client.progress import report, warn
from cloudless.client.transport import cancellation
from cloudless.client.transport.rpc_catalog import READ_LOGS
from cloudless.client.transport.sync_client import Client
from cloudless.core.text.control_characters import escape_controls
from cloudless.errors import AgentUnreachable, CloudlessError, FieldViolation, InvalidSpec, Unavailable
from cloudless.rpc.v1.workload_pb2 import ReadLogsRequest, ReadLogsResponse

_JUST_NOW_S = 0.001
_OVERLAP_S = 1.0
_RETRY_DELAY_S = 0.2
_ESTABLISHED_MARGIN_S = 5.0
"""A stream that outlasts the request timeout by this margin counts as established, even if it had no output."""
_FAILING_S_MAX = 60.0
LINE_BYTES_MAX = 256 * 1024
"""Longer lines are returned in parts, because a program may write indefinitely without a newline."""


class LogLine(NamedTuple):
    """One line of a task's output, without the newline. `at_ms` is 0 unless timestamps were requested."""

    task_id: str
    stream: str
    data: bytes
    at_ms: int


class LineSplitter:
    """Splits log chunks from multiple tasks into complete lines."""

    def __init__(self) -> None:
        # The incomplete line of each task and stream, with the timestamp of its first chunk.
        self._partial: dict[tuple[str, str], LogLine] = {}

    def feed(self, task_id: str, stream: str, data: bytes, at_ms: int = 0) -> list[LogLine]:
        """Add `data` to the buffer and return all complete lines. A very long line is returned in parts."""
        lines = [LogLine(task_id, stream, line, at_ms) for line in data.split(b"\n")]
        if partial := self._partial.pop((task_id, stream), None):
            lines[0] = partial._replace(data=partial.data + lines[0].data)
        rest = lines.pop()
        if len(rest.data) > LINE_BYTES_MAX:
            lines.append(rest)
        elif rest.data:
            self._partial[task_id, stream] = rest
        return lines

    def flush(self) -> list[LogLine]:
        """Return all buffered partial lines and clear the buffer."""
        lines = list(self._partial.values())
        self._partial.clear()
        return lines


def build_log_request(
    *,
    namespace: str = "",
    workload: str = "",
    task_id: str = "",
    follow: bool = False,
    previous: bool = False,
    tail: int | None = None,
    since: float | None = None,
    since_ms: int = 0,
    until_ms: int = 0,
    timestamps: bool = False,
    attempt: int | None = None,
) -> ReadLogsRequest:
    """Select the logs of a workload or of one task. Raises InvalidSpec if the arguments conflict.

    `tail` is the number of lines per task, or -1 for all lines. `since` is an age in seconds, and `since_ms` and
    the exclusive `until_ms` are Unix times.
    """
    if follow and previous:
        raise InvalidSpec([FieldViolation("previous", "cannot be combined with `follow`")])
    if attempt and (follow or previous):
        raise InvalidSpec([FieldViolation("attempt", "cannot be combined with `follow` or `previous`")])
    # In the request, 0 lines selects the default. A tail of 0 therefore asks for the output from now on.
    lines, since_s = (1, _JUST_NOW_S) if tail == 0 else (tail or 0, since or 0)
    return ReadLogsRequest(
        namespace=namespace,
        workload=workload,
        task_id=task_id,
        tail_lines=lines,
        follow=follow,
        previous=previous,
        since_s=since_s,
        since_ms=since_ms if tail != 0 else 0,
        until_ms=until_ms,
        timestamps=timestamps,
        history=bool(attempt) or (bool(since or since_ms or until_ms or task_id) and not previous and tail != 0),
        attempt=attempt or 0,
    )


class _HistoryStatus:
    """Reports the notices about a request's log history, and tracks whether all of it has arrived."""

    def __init__(self, request: ReadLogsRequest, prefix: str) -> None:
        self.is_pending = request.history
        self._prefix = prefix
        self._reported: set[str] = set()

    def accept(self, part: ReadLogsResponse) -> bool:
        """Process a response, and return whether it is also relevant for the caller."""
        if part.HasField("history_complete"):
            self.is_pending = self.is_pending and not part.history_complete
            return part.history_complete
        if part.notice:
            self._warn(part.notice)
            return False
        return not part.until_ms  # The first response only confirms the end of the range.

    def _warn(self, text: str) -> None:
        if text not in self._reported:
            self._reported.add(text)
            warn(f"{self._prefix}{escape_controls(text)}")


def read_logs(client: Client, request: ReadLogsRequest, notice_prefix: str = "") -> Iterator[ReadLogsResponse | None]:
    """Stream task logs from the cluster in chunks. In follow mode, fail over to another coordinator when the stream
    breaks.

    None is yielded before each reconnect. The new stream starts slightly earlier than the old one ended, because a
    duplicate line is better than a lost line. Notices about missing history are reported as warnings.
    """
    last_received_s, last_connected_s, newest_at_ms = time.monotonic(), None, 0
    requested_s, history = last_received_s, _HistoryStatus(request, notice_prefix)
    resume_request = ReadLogsRequest()
    resume_request.CopyFrom(request)
    resume_request.batched = request.history
    while True:
        started_s = time.monotonic()
        try:
            for part in client.stream(READ_LOGS, resume_request):
                last_received_s = last_connected_s = time.monotonic()
                chunks = part.batch.responses or [part]
                newest_at_ms = max(newest_at_ms, *(chunk.at_ms for chunk in chunks))
                yield from filter(history.accept, chunks)
            return
        except CloudlessError as error:
            now_s = time.monotonic()
            if now_s - started_s > client.timeout_s + _ESTABLISHED_MARGIN_S:
                last_connected_s = now_s
            elif last_connected_s is None and type(error) is Unavailable and now_s - started_s >= client.timeout_s:
                last_connected_s = now_s  # a stream without output broke too late for the client to fail over
            # If no stream was ever established, the request was rejected or no coordinator is reachable. Fail
            # immediately.
            if (
                not (request.follow and error.retryable)
                or last_connected_s is None
                or now_s - last_connected_s > _FAILING_S_MAX
            ):
                raise
            report(f"the log stream was interrupted, reconnecting: {error.message}")
            if not history.is_pending:
                # A slow reader receives output long after it was written, which only the timestamps show.
                unread_s = time.time() - newest_at_ms / 1000 if newest_at_ms else 0.0
                resume_request.since_s = max(now_s - last_received_s, unread_s) + _OVERLAP_S
                resume_request.since_ms = 0
                resume_request.tail_lines = -1  # the initial limit must not cut the output of the outage
            elif request.since_s and not request.since_ms:  # the history was interrupted, so it is requested again
                resume_request.since_s = request.since_s + now_s - requested_s
        yield None
        cancellation.sleep(_RETRY_DELAY_S)


def read_log_lines(client: Client, request: ReadLogsRequest) -> Iterator[LogLine]:
    """Yield the requested logs line by line. A line may be repeated after a reconnect, as in `read_logs`.

    Raises AgentUnreachable at the end if the logs of some tasks were unavailable.
    """
    for lines in read_log_batches(client, request):
        yield from lines


def read_log_batches(client: Client, request: ReadLogsRequest) -> Iterator[list[LogLine]]:
    """Yield the lines of `read_log_lines` in groups that arrived together."""
    splitter = LineSplitter()
    missing: list[str] = []
    for chunk in read_logs(client, request):
        if chunk is None:
            yield splitter.flush()
        elif chunk.stream == "error":
            missing.append(chunk.task_id)
            text = chunk.data.decode(errors="replace")
            report(text if f"task {chunk.task_id}" in text else f"{chunk.task_id}: {text}")
        elif chunk.tasks_left_out:
            report(
                f"logs of {chunk.tasks_left_out} more tasks were omitted; use `cloudless task logs` to view "
                "each task's logs"
            )
        elif not chunk.history_complete:
            if chunk.task_id in missing:  # the task's agent is reachable again
                missing.remove(chunk.task_id)
            yield splitter.feed(chunk.task_id, chunk.stream, chunk.data, chunk.at_ms)
    yield splitter.flush()
    if missing:
        raise AgentUnreachable(f"the logs of {len(missing)} task(s) are currently unavailable: {', '.join(missing)}")
