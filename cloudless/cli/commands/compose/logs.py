"""The `compose logs` command.

In Docker Compose, `-n` is the number of lines. In cloudless, `-n` is the namespace. This command supports both.
"""

from __future__ import annotations

from contextlib import ExitStack
from typing import TYPE_CHECKING, Any

import click

from cloudless.cli.commands.compose.options import ProjectCommand, get_project_selection, services_argument
from cloudless.cli.options.global_options import build_options, current
from cloudless.cli.options.logs import build_request, pop_time_range, range_options
from cloudless.cli.options.name_completion import NAMESPACE
from cloudless.cli.options.request_filters import pop_request_filters, request_options
from cloudless.cli.options.unsupported_options import is_given

if TYPE_CHECKING:
    from cloudless.client.transport.sync_client import Client
    from cloudless.rpc.v1.request_log_pb2 import ListRequestsRequest

_ALL_LINES = -1
(_NAMESPACE_OPTION,) = (option for option in build_options(on_program=False) if option.name == "namespace")
_NAMESPACE_OPTION.opts = ["--namespace"]


def _is_line_count(value: str) -> bool:
    return value in ("all", "-1") or value.isdecimal()


def _parse_tail(ctx: click.Context, parameter: click.Parameter, value: str) -> int:
    if not _is_line_count(value):
        raise click.BadParameter("expected a number of lines or `all`", ctx, parameter)
    return _to_line_count(value)


def _to_line_count(value: str) -> int:
    return int(value) if value.isdecimal() else _ALL_LINES


def _read_short_option(ctx: click.Context, parameter: click.Parameter, values: tuple[str, ...]) -> str:
    """Select the namespace for each value of `-n` that is a name. Return the last value that is a line count."""
    assert _NAMESPACE_OPTION.callback is not None
    for value in values:
        if not _is_line_count(value):
            _NAMESPACE_OPTION.callback(ctx, parameter, value)
    return next(filter(_is_line_count, reversed(values)), "")


@click.command("logs", cls=ProjectCommand, params=[_NAMESPACE_OPTION])
@services_argument
@click.option("--follow", "-f", is_flag=True, help="Keep printing new output.")
@click.option(
    "--tail",
    default="all",
    callback=_parse_tail,
    metavar="LINES",
    help="Number of recent lines to show per replica. Default: all.",
)
@click.option(
    "-n",
    "line_count",
    type=NAMESPACE,
    multiple=True,
    callback=_read_short_option,
    metavar="LINES|NAMESPACE",
    help="Same as --tail for a number or `all`. Any other value selects the namespace.",
)
@range_options
@click.option("--timestamps", "-t", is_flag=True, help="Prefix each line with its time (UTC).")
@click.option(
    "--previous",
    is_flag=True,
    help="Show the logs from before the last restart, for example to find the cause of a crash.",
)
@click.option("--no-log-prefix", is_flag=True, help="Do not prefix lines with the service name.")
@request_options
def logs(services: tuple[str, ...], no_log_prefix: bool, line_count: str, **log_params: Any) -> None:
    """Print the logs of the services. With --follow, streaming continues across updates.

    --id searches all projects unless you name a project or a service, so it needs no Compose file.
    """
    from cloudless.cli.compose.logs import print_service_logs
    from cloudless.client.compose.deployed_project import list_tasks
    from cloudless.client.compose.status import read_project
    from cloudless.client.transport.read_cache import reuse_reads

    filters, times = pop_request_filters(log_params), pop_time_range(log_params)
    if filters is not None and not is_given("tail"):
        log_params["tail"] = None
    with ExitStack() as cleanup:
        client = cleanup.enter_context(current().client())
        if line_count and not _select_numeric_namespace(client, line_count):
            log_params["tail"] = _to_line_count(line_count)
        if filters is not None:
            from cloudless.cli.interaction.request_log import print_requests

            query = _select_requests(client, services, filters)
            return print_requests(current(), client, query, times, tail=log_params["tail"], follow=log_params["follow"])
        with reuse_reads():
            deployed = read_project(client, get_project_selection(), list_tasks)
            requests = {
                service: build_request(times, namespace=deployed.namespace, workload=workload.record.name, **log_params)
                for service, workload in deployed.select(services).items()
            }
            cleanup.pop_all()
            print_service_logs(client, requests, marked=not no_log_prefix)


def _select_requests(client: Client, services: tuple[str, ...], filters: dict[str, Any]) -> ListRequestsRequest:
    from cloudless.client.compose.status import read_project
    from cloudless.client.operations.network.request_log import build_query

    selection = get_project_selection()
    if filters["id"] and not (services or selection.name or current().namespace_option):
        return build_query("", **filters)
    deployed = read_project(client, selection)
    names = [workload.record.name for workload in deployed.select(services).values()]
    return build_query(deployed.namespace, names if services else [], **filters)


def _select_numeric_namespace(client: Client, value: str) -> bool:
    """Select the namespace for an option such as `-n 2024` if it contains a project, and return whether it does."""
    from cloudless.client.compose.status import has_project

    if current().namespace_option or value == "-1" or not has_project(client, value):
        return False
    click.echo(
        f"warning: `-n {value}` selects namespace {value}, because it contains a project; use --namespace to hide this "
        "warning, or --tail to limit the number of lines",
        err=True,
    )
    get_project_selection().namespace = value
    return True
