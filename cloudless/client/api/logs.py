"""The public type for a line of task output."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from datetime import datetime

from cloudless.client.api.timestamps import to_datetime, to_unix_ms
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
    since: float | datetime | None,
    until: float | datetime | None,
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
        until=until,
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
    since: float | datetime | None,
    until: float | datetime | None,
    previous: bool,
) -> ReadLogsRequest:
    reject_negative(tail=tail, since=since, until=until)
    return logs.build_log_request(
        namespace=namespace,
        workload=workload,
        task_id=task_id,
        follow=follow,
        previous=previous,
        tail=0 if since == 0 else -1 if tail is None else tail,
        since=None if isinstance(since, datetime) else since,
        since_ms=to_unix_ms(since) if isinstance(since, datetime) else 0,
        until_ms=to_unix_ms(until),
        timestamps=True,
    )


def reject_negative(**limits: float | datetime | None) -> None:
    negative = [name for name, value in limits.items() if isinstance(value, int | float) and value < 0]
    if negative:
        raise InvalidSpec([FieldViolation(name, "must not be negative") for name in negative])


def to_log_line(line: logs.LogLine) -> LogLine:
    return LogLine(
        text=line.data.decode(errors="replace").removesuffix("\r"),
        task_id=line.task_id,
        stream=line.stream,
        time=to_datetime(line.at_ms) if line.at_ms else None,
    )
