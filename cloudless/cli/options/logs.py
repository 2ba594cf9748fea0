"""The options that say which output is wanted, for every command that prints some."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

import click

from cloudless.cli.options.durations import Duration

if TYPE_CHECKING:
    from cloudless.rpc.v1.workload_pb2 import ReadLogsRequest

_JUST_NOW_S = 0.001


def log_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add --follow, --previous, --tail, --since and --timestamps."""
    for option in (
        click.option("--timestamps", is_flag=True, help="Prefix each line with its time (UTC)."),
        click.option(
            "--since", type=Duration(), metavar="DURATION", help="Only output of the last 90s, 30m, 24h or 7d."
        ),
        click.option(
            "--tail",
            type=click.IntRange(min=-1),
            metavar="LINES",
            help="Number of last lines per task; -1 for all. Default: 100; with --since all.",
        ),
        click.option(
            "--previous",
            "-p",
            is_flag=True,
            help="Output from before the last restart, such as the reason of a crash.",
        ),
        click.option("--follow", "-f", is_flag=True, help="Keep printing new output."),
    ):
        command = option(command)
    return command


def build_request(
    *, follow: bool, previous: bool, tail: int | None, since: int | None, timestamps: bool, **whose: str
) -> ReadLogsRequest:
    """Return the request for the output of `whose` (fields of the request)."""
    from cloudless.rpc.v1.workload_pb2 import ReadLogsRequest

    # In the request, 0 lines selects the default. `--tail 0` therefore asks for the output from now on.
    lines, since_s = (1, _JUST_NOW_S) if tail == 0 else (tail or 0, since or 0)
    if follow and previous:
        raise click.UsageError("--previous cannot be combined with --follow: an earlier attempt prints nothing more")
    request = ReadLogsRequest(
        tail_lines=lines, follow=follow, previous=previous, since_s=since_s, timestamps=timestamps
    )
    for name, value in whose.items():
        setattr(request, name, value)
    return request
