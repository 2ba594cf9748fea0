"""The `workload run` and `workload runs` commands."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.name_completion import WORKLOAD
from cloudless.cli.options.waiting import wait_options
from cloudless.cli.options.write_options import request_id_option

if TYPE_CHECKING:
    from cloudless.client.transport.sync_client import Client
    from cloudless.rpc.v1.run_pb2 import RunStatus

_WAIT_TIMEOUT_S = 3_600.0


@click.command("run", cls=Command)
@click.argument("name", type=WORKLOAD)
@click.argument("args", nargs=-1, metavar="[-- ARGS…]")
@request_id_option
@wait_options(_WAIT_TIMEOUT_S)
def run(name: str, args: tuple[str, ...], request_id: str, wait: bool, wait_timeout: float) -> None:
    """Run workload NAME once, now.

    The run has the image, environment and volumes of the workload, and receives no traffic. ARGS replace the
    workload's `args`; its `command` or the image's entrypoint is kept.

    The command prints the output when the run has ended, and exits with 10 if the run failed.
    """
    from cloudless.cli.output.object_views import qualified
    from cloudless.cli.output.run_views import show_run
    from cloudless.client.operations.workloads.runs import get_run, require_success, start_run, wait_for_run
    from cloudless.client.progress import warn
    from cloudless.errors import CloudlessError

    options = current()
    namespace, name = options.target(name)
    with options.client() as client:
        number = start_run(client, namespace, name, args, request_id=request_id)
        if not wait:
            return show_run(options, qualified(namespace, name), get_run(client, namespace, name, number))
        ended = wait_for_run(client, namespace, name, number, wait_timeout)
        if options.output in ("json", "yaml", "name"):
            show_run(options, qualified(namespace, name), ended)
        elif ended.started_at_ms:
            try:
                _print_output(client, ended)
            except CloudlessError as error:  # The exit code reports the result of the run.
                warn(f"cannot read the output of run {number}: {error.message}")
    require_success(namespace, name, ended)
    click.echo(f"run {number} of workload/{qualified(namespace, name)} succeeded", err=True)


@click.command("runs", cls=Command)
@click.argument("name", type=WORKLOAD)
@click.option("--logs", "number", type=click.IntRange(min=1), metavar="RUN", help="Print the output of this run.")
def runs(name: str, number: int | None) -> None:
    """List the recent scheduled, manual and pre-deploy runs of workload NAME, with their exit codes."""
    from cloudless.cli.output.object_views import qualified
    from cloudless.cli.output.run_views import show_runs
    from cloudless.client.operations.workloads.runs import get_run, list_runs

    options = current()
    if number is not None and options.output in ("json", "yaml", "name"):
        raise click.UsageError(f"--logs prints plain text and cannot be combined with `-o {options.output}`")
    namespace, name = options.target(name)
    with options.client() as client:
        if number is None:
            show_runs(options, qualified(namespace, name), list_runs(client, namespace, name, read=options.read()))
        else:
            _print_output(client, get_run(client, namespace, name, number, read=options.read()))


def _print_output(client: Client, run: RunStatus) -> None:
    from cloudless.cli.interaction.logs import print_logs
    from cloudless.client.operations.tasks.logs import build_log_request

    if run.task_id:
        print_logs(client, build_log_request(task_id=run.task_id, tail=-1))
    else:
        click.echo(f"run {run.number} has no output, because it has not started", err=True)
