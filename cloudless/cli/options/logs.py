"""The options shared by all commands that print logs."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

import click

from cloudless.cli.options.time_range import LogTime, TimeRange, resolve_range

if TYPE_CHECKING:
    from cloudless.rpc.v1.workload_pb2 import ReadLogsRequest


def range_options(command: Callable[..., Any]) -> Callable[..., Any]:
    until = click.option(
        "--until",
        type=LogTime(),
        help="Show the logs up to and including this time. --tail counts back from it, and --follow ends at it.",
    )
    since = click.option(
        "--since",
        type=LogTime(),
        help="Show the logs from an age such as 30m or 7d, a local time such as 14:05 or '2026-03-01 14:05', or an "
        "RFC 3339 time. A time range includes earlier attempts and replaced tasks, in time order.",
    )
    return since(until(command))


def pop_time_range(params: dict[str, Any]) -> TimeRange:
    """Remove --since and --until from `params` and resolve them. Print the range, unless it is only an age."""
    times = resolve_range(params.pop("since"), params.pop("until"), time.time(), follow=params["follow"])
    if times.until_ms or (times.since_ms and not times.age_s):
        note = "; the timestamps are in UTC" if params["timestamps"] else ""
        click.echo(f"showing logs {times.describe()}{note}", err=True)
    return times


def log_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add the --follow, --previous, --tail, --since, --until and --timestamps options to a command."""
    for option in (
        click.option("--timestamps", is_flag=True, help="Prefix each line with its time (UTC)."),
        range_options,
        click.option(
            "--tail",
            type=click.IntRange(min=-1),
            metavar="LINES",
            help="Number of lines to show from the end of each task's log, or -1 for all lines. Default: 100, "
            "or all lines with --since.",
        ),
        click.option(
            "--previous",
            "-p",
            is_flag=True,
            help="Show the output from before the last restart, for example to find the cause of a crash.",
        ),
        click.option("--follow", "-f", is_flag=True, help="Keep printing new output."),
    ):
        command = option(command)
    return command


def build_request(
    times: TimeRange, *, follow: bool, previous: bool, attempt: int | None = None, **others: Any
) -> ReadLogsRequest:
    """Check the combination of a command's log options, and pass them to `build_log_request`."""
    from cloudless.client.operations.tasks.logs import build_log_request

    if follow and previous:
        raise click.UsageError(
            "--previous cannot be combined with --follow because a previous attempt produces no new output"
        )
    if attempt and (follow or previous):
        raise click.UsageError("--attempt cannot be combined with --follow or --previous")
    start: dict[str, Any] = {"since": times.age_s} if times.age_s else {"since_ms": times.since_ms}
    return build_log_request(
        **start, until_ms=times.until_ms, follow=follow, previous=previous, attempt=attempt, **others
    )
