"""The public type for a line of task output."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from datetime import datetime

from cloudless.client.api.timestamps import to_datetime
from cloudless.client.operations.tasks import logs
from cloudless.client.transport.sync_client import Client
from cloudless.errors import FieldViolation, InvalidSpec
from cloudless.rpc.v1.workload_pb2 import ReadLogsRequest


@dataclass(frozen=True, slots=True, kw_only=True)
class LogLine:
    """One line of a task's output. `str(line)` returns its text.

    Attributes:
        text: The line without its line break. Bytes that are not valid UTF-8 are replaced with U+FFFD.
        task_id: The task that wrote the line.
        stream: `stdout` or `stderr`.
        time: The time at which the line was written, if it is known.
    """

    text: str
    task_id: str
    stream: str
    time: datetime | None

    def __str__(self) -> str:
        return self.text


def read_lines(
    client: Client,
    *,
    namespace: str = "",
    workload: str = "",
    task_id: str = "",
    follow: bool,
    tail: int | None,
    since: float | None,
    previous: bool,
) -> Iterator[LogLine]:
    """Validate the arguments immediately, and return an iterator over the selected lines."""
    request = build_request(
        namespace=namespace,
        workload=workload,
        task_id=task_id,
        follow=follow,
        tail=tail,
        since=since,
        previous=previous,
    )
    return (to_log_line(line) for line in logs.read_log_lines(client, request))


def build_request(
    *,
    namespace: str,
    workload: str,
    task_id: str = "",
    follow: bool,
    tail: int | None,
    since: float | None,
    previous: bool,
) -> ReadLogsRequest:
    limits = {"tail": tail, "since": since}
    if problems := [FieldViolation(name, "must not be negative") for name, value in limits.items() if (value or 0) < 0]:
        raise InvalidSpec(problems)
    return logs.build_log_request(
        namespace=namespace,
        workload=workload,
        task_id=task_id,
        follow=follow,
        previous=previous,
        tail=0 if since == 0 else -1 if tail is None else tail,
        since=since,
        timestamps=True,
    )


def to_log_line(line: logs.LogLine) -> LogLine:
    return LogLine(
        text=line.data.decode(errors="replace").removesuffix("\r"),
        task_id=line.task_id,
        stream=line.stream,
        time=to_datetime(line.at_ms) if line.at_ms else None,
    )
