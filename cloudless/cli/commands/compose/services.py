"""`compose ps|ls|logs|stop|start|restart`: services that the cluster has. `-p` does instead of the files."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

import click

from cloudless.cli.commands.compose.options import (
    ProjectCommand,
    chosen,
    observe_chosen,
    open_chosen,
    same_project_option,
    services_argument,
    wait_option,
)
from cloudless.cli.options.applicability import text_only
from cloudless.cli.options.durations import Duration
from cloudless.cli.options.global_options import Command, current

_ALL = -1


@click.command("ps", cls=ProjectCommand)
@services_argument
@click.option("--all", "-a", "ended_too", is_flag=True, help="Also services that are stopped or have ended.")
@click.option("--quiet", "-q", is_flag=True, help="Only the ids of the tasks.")
@click.option("--services", "only_names", is_flag=True, help="Only the names of the services.")
@click.option("--format", "form", type=click.Choice(["table", "json"]), help="Same as -o.")
def ps(services: tuple[str, ...], ended_too: bool, quiet: bool, only_names: bool, form: str | None) -> None:
    """List the tasks of the services, and where they are reached."""
    from cloudless.cli.compose.deployed import service_of
    from cloudless.cli.compose.views import ROWS, list_rows
    from cloudless.cli.operations.task_orders import ENDED
    from cloudless.cli.output.formats import show_list

    options = current()
    options.output = form or options.output
    with options.client() as client:
        deployed = observe_chosen(client)
        lasting = deployed.choose(services) if services else deployed.services
        one_offs = (one for one in deployed.one_offs if not services or service_of(one) in services)
        every = list(list_rows(client, deployed.namespace, (*lasting.values(), *one_offs)))
    rows = [row for row in every if ended_too or row.state not in (*ENDED, "SCALED_TO_ZERO")]
    if quiet or only_names:
        for name in dict.fromkeys(row.service if only_names else row.task for row in rows if only_names or row.task):
            click.echo(name)
        return
    listed = [row for row in rows if row.task or options.output != "name"]
    show_list(options, ROWS, listed, empty=f"no service runs in namespace {deployed.namespace}")
    if hidden := dict.fromkeys(row.service for row in every if row not in rows):
        click.echo(f"stopped or ended, see --all: {', '.join(hidden)}", err=True)


@click.command("ls", cls=Command)
@click.option("--all", "-a", is_flag=True, expose_value=False, hidden=True)
def ls() -> None:
    """List the projects of all namespaces, or of --namespace, with who last deployed them and from where."""
    from cloudless.cli.compose.deployed import list_workloads
    from cloudless.cli.compose.identity.record import list_records
    from cloudless.cli.compose.views import PROJECTS, list_projects
    from cloudless.cli.output.formats import show_list

    options = current()
    with options.client() as client:
        workloads = list_workloads(client, options.namespace)
        records = dict(list_records(client, options.namespace)) if workloads else {}
        show_list(options, PROJECTS, list_projects(workloads, records))


def _read_tail(ctx: click.Context, parameter: click.Parameter, given: str) -> int:
    if given not in ("all", "-1") and not given.isdecimal():
        raise click.BadParameter("give a number of lines, or all", ctx, parameter)
    return int(given) if given.isdecimal() else _ALL


@click.command("logs", cls=ProjectCommand)
@services_argument
@click.option("--follow", "-f", is_flag=True, help="Keep printing new output.")
@click.option(
    "--tail", default="all", callback=_read_tail, metavar="LINES", help="Last lines per replica. Default: all."
)
@click.option("--since", type=Duration(), metavar="DURATION", help="Only output of the last 90s, 30m, 24h or 7d.")
@click.option("--timestamps", "-t", is_flag=True, help="Prefix each line with its time (UTC).")
@click.option("--previous", is_flag=True, help="Output from before the last restart, such as the reason of a crash.")
@click.option("--no-log-prefix", is_flag=True, help="Do not prefix lines with their service.")
@text_only
def logs(services: tuple[str, ...], no_log_prefix: bool, **wanted: Any) -> None:
    """Print the output of the services. --follow continues through updates."""
    from cloudless.cli.compose.logs import print_services
    from cloudless.cli.options.logs import build_request

    with current().client() as client:
        deployed = observe_chosen(client)
    requests = {
        service: build_request(namespace=deployed.namespace, workload=one.record.name, **wanted)
        for service, one in deployed.choose(services).items()
    }
    print_services(current().client, requests, marked=not no_log_prefix)


@click.command("stop", cls=ProjectCommand)
@services_argument
@same_project_option
@wait_option
def stop(services: tuple[str, ...], wait_timeout: float) -> None:
    """Stop the services, first those that depend on others. `start` and `up` bring as many replicas back."""
    from cloudless.cli.compose.orders import stop_workloads

    with current().client() as client:
        found = open_chosen(client).choose(services)
        stop_workloads(client, list(found.values()), wait_timeout)
    _show_done(found, "stopped")


@click.command("start", cls=ProjectCommand)
@services_argument
@same_project_option
@wait_option
def start(services: tuple[str, ...], wait_timeout: float) -> None:
    """Start services that are stopped or have ended, and those that they depend on. The files are not applied."""
    from cloudless.cli.compose.starting import run_services, with_awaited

    with current().client() as client:
        deployed = open_chosen(client)
        found = with_awaited(deployed.services, deployed.choose(services))
        run_services(client, found, wait_timeout, renewed=())
    _show_done(found, "started")


@click.command("restart", cls=ProjectCommand)
@services_argument
@click.option("--no-deps", is_flag=True, help="Not the services that depend on them with `restart: true`.")
@same_project_option
@wait_option
def restart(services: tuple[str, ...], no_deps: bool, wait_timeout: float) -> None:
    """Replace the tasks of the services by new ones, as an update does. The files are not applied."""
    from cloudless.cli.compose.starting import restart_services

    project = None if no_deps or not services else chosen().find_project()
    with current().client() as client:
        found = restart_services(client, open_chosen(client), services, project, wait_timeout)
    _show_done(found, "restarted")


def _show_done(services: Iterable[str], done: str) -> None:
    from cloudless.cli.output.formats import show_done

    for service in services:
        show_done(current(), "service", service, done)
