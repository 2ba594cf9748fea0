"""Define the table and JSON output for the runs of a workload."""

from __future__ import annotations

import shlex
from datetime import UTC, datetime

import click

from cloudless.cli.options.client_options import Options
from cloudless.cli.output.formats import Column, Listing, show_list, show_plain
from cloudless.cli.output.object_views import now_ms
from cloudless.cli.output.serialization import to_plain
from cloudless.core.text.control_characters import escape_controls
from cloudless.core.text.durations import format_age
from cloudless.rpc.v1.run_pb2 import ListRunsResponse, RunStatus


def _format_time(at_ms: int) -> str:
    return f"{datetime.fromtimestamp(at_ms / 1000, UTC):%Y-%m-%d %H:%M}"


def _format_duration(run: RunStatus) -> str:
    end_ms = now_ms() if run.state == "RUNNING" else run.finished_at_ms
    return format_age(run.started_at_ms, end_ms) if end_ms else "-"


def _format_message(run: RunStatus) -> str:
    since = (
        f" (all due times since {_format_time(run.skipped_from_ms)})" if 0 < run.skipped_from_ms < run.due_ms else ""
    )
    return escape_controls(run.message) + since or "-"


RUNS: Listing[RunStatus] = Listing(
    kind="run",
    name=lambda run: str(run.number),
    plain=to_plain,
    columns=[
        Column("RUN", lambda run: str(run.number)),
        Column("TRIGGER", lambda run: f"pre-deploy {run.step}" if run.step else run.trigger.lower()),
        Column("TIME (UTC)", lambda run: _format_time(run.due_ms or run.created_at_ms)),
        Column("STATE", lambda run: run.state),
        Column("EXIT", lambda run: str(run.exit_code) if run.HasField("exit_code") else "-"),
        Column("DURATION", _format_duration),
        Column("TASK", lambda run: run.task_id or "-"),
        Column("NODE", lambda run: run.node_id or "-", wide=True),
        Column("ARGS", lambda run: escape_controls(shlex.join(run.args)) or "-", wide=True),
        Column("MESSAGE", _format_message),
    ],
)


def show_runs(options: Options, workload: str, history: ListRunsResponse) -> None:
    show_list(options, RUNS, history.runs, empty=f"workload {workload} has no runs yet")
    if options.output in ("json", "yaml", "name"):
        return
    if history.next_due_ms:
        click.echo(f"the next run is due at {_format_time(history.next_due_ms)} UTC", err=True)
    if started := [run.number for run in history.runs if run.started_at_ms]:
        click.echo(
            f"to see the output of a run, use `cloudless workload runs {workload} --logs {started[-1]}`", err=True
        )


def show_run(options: Options, workload: str, run: RunStatus) -> None:
    if options.output in ("json", "yaml"):
        show_plain(options, to_plain(run))
    elif options.output == "name":
        show_list(options, RUNS, [run])
    else:
        click.echo(f"run {run.number} of workload/{workload} requested")
        click.echo(f"run `cloudless workload runs {workload}` to see the result", err=True)
