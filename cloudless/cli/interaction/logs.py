"""Print task logs line by line, so that the output of several tasks does not interleave."""

from __future__ import annotations

import sys
from datetime import UTC, datetime

import click

from cloudless.cli.output.terminal import sanitize_output
from cloudless.client.operations.tasks.logs import LogLine, read_log_batches
from cloudless.client.transport.sync_client import Client
from cloudless.rpc.v1.workload_pb2 import ReadLogsRequest


def format_line(line: LogLine, *, marked: bool, timed: bool, terminal: bool) -> bytes:
    """Format a log line, optionally prefixed with its time (`timed`) and its task ID (`marked`)."""
    time = (_format_time(line.at_ms) if line.at_ms else "-") + " " if timed else ""
    prefix = time + (f"[{line.task_id}] " if marked else "")
    return prefix.encode() + (sanitize_output(line.data) if terminal else line.data) + b"\n"


def _format_time(at_ms: int) -> str:
    """Format a log timestamp in UTC. The precision is a tenth of a second, as reported by the nodes."""
    moment = datetime.fromtimestamp(at_ms / 1000, tz=UTC)
    return f"{moment:%Y-%m-%dT%H:%M:%S}.{moment.microsecond // 100_000}Z"


def print_logs(client: Client, request: ReadLogsRequest) -> None:
    """Print the requested task logs to stdout. In follow mode, continue until the user interrupts the command.

    Raises AgentUnreachable if the logs of some tasks were unavailable.
    """
    marked, timed, terminal = not request.task_id, request.timestamps, sys.stdout.isatty()
    out, no_output = sys.stdout.buffer, True
    for lines in filter(None, read_log_batches(client, request)):
        no_output = False
        out.writelines(format_line(line, marked=marked, timed=timed, terminal=terminal) for line in lines)
        out.flush()
    if no_output:
        has_range = request.since_s or request.since_ms or request.until_ms
        source = " from a previous attempt" if request.previous else " in this period" if has_range else ""
        click.echo(
            "no output" if request.task_id else f"no task of workload {request.workload} has any log output{source}",
            err=True,
        )
