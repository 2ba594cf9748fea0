"""The `compose top`, `images`, `port` and `stats` commands, which inspect running services."""

from __future__ import annotations

import sys
import time

import click

from cloudless.cli.commands.compose.options import (
    ProjectCommand,
    format_option,
    get_project_selection,
    index_option,
    services_argument,
)
from cloudless.cli.options.global_options import current
from cloudless.cli.options.unsupported_options import no_names
from cloudless.errors import Unavailable

STATS_PERIOD_S = 2.0
_CLEAR_SCREEN = b"\x1b[H\x1b[2J"


@click.command("top", cls=ProjectCommand)
@services_argument
@no_names
def top(services: tuple[str, ...]) -> None:
    """List the processes in the containers of the services. Users and PIDs are shown as on the node."""
    from cloudless.cli.compose.inspection_views import build_process_listing
    from cloudless.cli.output.formats import show_list
    from cloudless.client.compose.service_tasks.inspection import list_service_processes
    from cloudless.client.compose.service_tasks.selection import list_active_tasks
    from cloudless.client.compose.status import read_project, select_workloads

    with current().client() as client:
        workloads = select_workloads(read_project(client, get_project_selection()), services)
        tasks = list_active_tasks(client, workloads)
        processes = list(list_service_processes(client, tasks))
    unreachable = ", ".join(task.id for task in tasks if task.task.state == "UNKNOWN")
    if processes or not unreachable:
        show_list(current(), build_process_listing(processes), processes, empty="no service is running")
    if unreachable:
        raise Unavailable(
            f"cannot list the processes of container {unreachable}", hint="run `cloudless node list` to check the nodes"
        )


@click.command("images", cls=ProjectCommand)
@services_argument
@click.option("--quiet", "-q", is_flag=True, help="Print only the image IDs.")
@format_option
def images(services: tuple[str, ...], quiet: bool) -> None:
    """List the images of the services. The ID and size are shown for running containers."""
    from cloudless.cli.compose.inspection_views import IMAGES
    from cloudless.cli.output.formats import show_list
    from cloudless.client.compose.service_tasks.inspection import list_service_images
    from cloudless.client.compose.status import read_project, select_workloads

    with current().client() as client:
        workloads = select_workloads(read_project(client, get_project_selection()), services)
        service_images = list_service_images(client, workloads)
    if not quiet:
        return show_list(current(), IMAGES, service_images, empty="no service is deployed")
    for image_id in filter(None, dict.fromkeys(image.details.image_id for image in service_images)):
        click.echo(image_id.rpartition(":")[2])


def _parse_port(ctx: click.Context, param: click.Parameter, text: str) -> tuple[int, str]:
    number, _, protocol = text.lower().partition("/")
    if not (number.isdecimal() and 1 <= int(number) <= 65_535 and protocol in ("", "tcp", "udp")):
        raise click.BadParameter(f"{text!r} is not a port; use a form such as 80 or 53/udp", ctx, param)
    return int(number), protocol


@click.command("port", cls=ProjectCommand)
@click.argument("service")
@click.argument("container_port", callback=_parse_port)
@click.option("--protocol", type=click.Choice(["tcp", "udp"], case_sensitive=False), default="tcp", show_default=True)
@index_option("Default: the first running replica.")
def port(service: str, container_port: tuple[int, str], protocol: str, index: int | None) -> None:
    """Print the HOST:PORT at which a container port of SERVICE is published."""
    from cloudless.cli.output.formats import show_result
    from cloudless.client.compose.service_tasks.inspection import get_public_address
    from cloudless.client.compose.status import read_project

    number, suffix = container_port
    with current().client() as client:
        deployed = read_project(client, get_project_selection())
        address = get_public_address(client, deployed, service, number, suffix or protocol, index)
    show_result(current(), address, {"address": address})


@click.command("stats", cls=ProjectCommand)
@services_argument
@click.option("--no-stream", is_flag=True, help="Print the usage once and exit.")
@click.option("--all", "-a", "include_idle", is_flag=True, help="Include services without a running container.")
@format_option
def stats(services: tuple[str, ...], no_stream: bool, include_idle: bool) -> None:
    """Show the CPU and memory usage of the services, and refresh it every two seconds."""
    from cloudless.cli.compose.inspection_views import show_usage
    from cloudless.cli.output.broken_pipe import require_reader
    from cloudless.client.compose.service_tasks.inspection import read_complete_usage, read_service_usage
    from cloudless.client.compose.status import read_project, select_workloads

    options = current()
    with options.client() as client:
        deployed = read_project(client, get_project_selection())
        workloads = select_workloads(deployed, services)
        while not no_stream:
            usage = read_service_usage(client, deployed.namespace, workloads, include_idle=include_idle)
            if sys.stdout.isatty() and options.output in ("table", "wide"):
                sys.stdout.buffer.write(_CLEAR_SCREEN)
                sys.stdout.buffer.flush()
            show_usage(options, usage)
            require_reader()
            time.sleep(STATS_PERIOD_S)
        usage, missing = read_complete_usage(client, deployed.namespace, workloads, include_idle=include_idle)
    show_usage(options, usage)
    if missing:
        nodes = ", ".join(sorted({row.entry.node_id for row in missing}))
        raise Unavailable(
            f"cannot measure container {', '.join(row.entry.task_id for row in missing)} because node {nodes} or "
            "its Docker did not respond in time",
            hint="run `cloudless node list` to check the nodes",
        )
