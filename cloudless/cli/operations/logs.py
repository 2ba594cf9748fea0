"""Print the output of tasks, line by line, so that lines of several tasks never mix; each with its time if wanted.

A chunk may end inside a line: its rest waits for the next chunk of the same task and stream, unless it is very long.
"""

from __future__ import annotations

import sys
import time
from collections.abc import Iterator
from datetime import UTC, datetime

import click

from cloudless.cli.client.methods import READ_LOGS
from cloudless.cli.client.sync_client import Client
from cloudless.cli.output.terminal import tame_output
from cloudless.errors import AgentUnreachable, CloudlessError
from cloudless.rpc.v1.workload_pb2 import ReadLogsRequest, ReadLogsResponse

_OVERLAP_S = 1.0
_PAUSE_S = 0.2
_LASTED_S = 5.0
"""What takes so much longer than a call may was a stream that stood, whether or not anything was printed."""
_FAILING_S_MAX = 60.0
LINE_BYTES_MAX = 256 * 1024
"""What is longer is printed in parts: a program may write for ever and never end a line."""


class LineBuffer:
    """Cuts the chunks of many tasks into whole lines, marked with their task once there are several."""

    def __init__(self, *, marked: bool, timed: bool = False, terminal: bool = False) -> None:
        self._marked = marked
        self._timed = timed
        self._show = tame_output if terminal else bytes
        # The part of a line that has come, and when its beginning was written.
        self._rest: dict[tuple[str, str], tuple[bytes, int]] = {}

    def feed(self, task_id: str, stream: str, data: bytes, at_ms: int = 0) -> Iterator[bytes]:
        """Yield the lines that `data` completes, and the parts of one that is too long to wait for its end."""
        begun, begun_ms = self._rest.pop((task_id, stream), (b"", at_ms))
        first, *others = data.split(b"\n")
        lines = [(begun + first, begun_ms), *((line, at_ms) for line in others)]
        rest, rest_ms = lines.pop()
        if len(rest) > LINE_BYTES_MAX:
            lines.append((rest, rest_ms))
        elif rest:
            self._rest[task_id, stream] = rest, rest_ms
        yield from (self._mark(task_id, line_ms) + self._show(line) + b"\n" for line, line_ms in lines)

    def flush(self) -> Iterator[bytes]:
        """Yield what was never ended by a newline."""
        for (task_id, _), (rest, at_ms) in self._rest.items():
            yield self._mark(task_id, at_ms) + self._show(rest) + b"\n"
        self._rest.clear()

    def _mark(self, task_id: str, at_ms: int) -> bytes:
        time = (_format_time(at_ms) if at_ms else "-") + " " if self._timed else ""
        return (time + (f"[{task_id}] " if self._marked else "")).encode()


def _format_time(at_ms: int) -> str:
    """Return the time in UTC, to a tenth of a second: the nodes tell no more exactly."""
    moment = datetime.fromtimestamp(at_ms / 1000, tz=UTC)
    return f"{moment:%Y-%m-%dT%H:%M:%S}.{moment.microsecond // 100_000}Z"


def read_logs(client: Client, request: ReadLogsRequest) -> Iterator[ReadLogsResponse | None]:
    """Yield what there is to read. Followed, it goes on at another coordinator when one is lost: None comes before what
    is read again, which begins a little earlier, since a line twice is better than none."""
    heard_s, stood_s = time.monotonic(), None
    asked = ReadLogsRequest()
    asked.CopyFrom(request)
    while True:
        began_s = time.monotonic()
        try:
            for part in client.stream(READ_LOGS, asked):
                heard_s = stood_s = time.monotonic()
                yield part
            return
        except CloudlessError as error:
            now_s = time.monotonic()
            if now_s - began_s > client.timeout_s + _LASTED_S:
                stood_s = now_s
            # What never stood is refused, or nobody is there: that is to be said at once.
            if not (request.follow and error.retryable) or stood_s is None or now_s - stood_s > _FAILING_S_MAX:
                raise
            click.echo(f"the output broke off, asking again: {error.message}", err=True)
            asked.since_s = now_s - heard_s + _OVERLAP_S
        yield None
        time.sleep(_PAUSE_S)


def print_logs(client: Client, request: ReadLogsRequest) -> None:
    """Print until the end, or until interrupted when following. Raises AgentUnreachable if logs were missing."""
    buffer, missing, silent = (
        LineBuffer(marked=not request.task_id, timed=request.timestamps, terminal=sys.stdout.isatty()),
        [],
        True,
    )
    out = sys.stdout.buffer
    for chunk in read_logs(client, request):
        if chunk is None:
            out.writelines(buffer.flush())
            continue
        if chunk.stream == "error":
            missing.append(chunk.task_id)
            text = chunk.data.decode(errors="replace")
            click.echo(text if f"task {chunk.task_id}" in text else f"{chunk.task_id}: {text}", err=True)
            continue
        if chunk.tasks_left_out:
            text = f"{chunk.tasks_left_out} more tasks have output that is not shown: see cloudless task logs"
            click.echo(text, err=True)
            continue
        silent = False
        if chunk.task_id in missing:  # its agent is back
            missing.remove(chunk.task_id)
        out.writelines(buffer.feed(chunk.task_id, chunk.stream, chunk.data, chunk.at_ms))
        out.flush()
    out.writelines(buffer.flush())
    out.flush()
    if missing:
        raise AgentUnreachable(f"the logs of {len(missing)} task(s) are not available now: {', '.join(missing)}")
    if silent:
        what = "was started again and had output before" if request.previous else "has output"
        click.echo("no output" if request.task_id else f"no task of {request.workload} {what}", err=True)
