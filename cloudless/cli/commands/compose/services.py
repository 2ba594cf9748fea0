"""The `compose` commands that operate on deployed services: `ps`, `ls`, `stop`, `start` and `restart`.

With `-p`, these commands do not need the Compose files.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from contextlib import AbstractContextManager
from typing import TYPE_CHECKING

import click

from cloudless.cli.commands.compose.options import (
    ComposeCommand,
    ProjectCommand,
    accept_option,
    format_option,
    get_project_selection,
    open_selected_project,
    read_stop_timeout,
    same_project_option,
    services_argument,
    stop_timeout_option,
    wait_option,
)
from cloudless.cli.options.global_options import current

if TYPE_CHECKING:
    from cloudless.client.compose.deployed_project import DeployedProject
    from cloudless.client.transport.sync_client import Client


@click.command("ps", cls=ProjectCommand)
@services_argument
@click.option("--all", "-a", "include_ended", is_flag=True, help="Include services that are stopped or have exited.")
@click.option("--quiet", "-q", is_flag=True, help="Print only the container names.")
@click.option("--services", "only_names", is_flag=True, help="Print only the service names.")
@format_option
def ps(services: tuple[str, ...], include_ended: bool, quiet: bool, only_names: bool) -> None:
    """List the containers of the services and their addresses, followed by the problems that affect the services."""
    from cloudless.cli.compose.output_formats import ROWS, WAITING, list_rows
    from cloudless.cli.compose.preview_hints import select_preview
    from cloudless.cli.output.formats import show_list
    from cloudless.cli.output.problem_views import format_problems
    from cloudless.cli.output.wrapping import echo_aligned
    from cloudless.client.compose.deployed_project import list_tasks
    from cloudless.client.compose.status import (
        list_problems,
        list_statuses,
        read_problems,
        read_project,
        select_workloads,
    )
    from cloudless.client.operations.tasks.queries import TERMINAL_STATES
    from cloudless.client.transport.read_cache import reuse_reads

    options = current()
    later_reads = [list_tasks] if quiet or only_names else [list_tasks, read_problems]
    with options.client() as client, reuse_reads():
        deployed = read_project(client, get_project_selection(), *later_reads)
        workloads = select_workloads(deployed, services)
        problems = [] if quiet or only_names else list_problems(client, deployed.namespace, workloads)
        all_rows = list(list_rows(list_statuses(client, deployed.namespace, workloads), problems))
    ended = () if include_ended else (*TERMINAL_STATES, "SCALED_TO_ZERO")
    rows = [row for row in all_rows if row.state not in ended or row.displayed_state == WAITING]
    if quiet or only_names:
        for name in dict.fromkeys(row.service if only_names else row.task for row in rows if only_names or row.task):
            click.echo(name)
        return
    listed = [row for row in rows if row.task or options.output != "name"]
    show_list(options, ROWS, listed, empty=f"no services are running in project {deployed.namespace}")
    for line in format_problems(problems, wide=options.output == "wide"):
        from cloudless.core.compose.compose_terms import to_compose_terms  # This loads all manifest fields.

        echo_aligned(select_preview(to_compose_terms(line), get_project_selection().preview), err=True)
    if hidden := dict.fromkeys(row.service for row in all_rows if row not in rows):
        click.echo(f"use --all to show these stopped or exited services: {', '.join(hidden)}", err=True)


@click.command("ls", cls=ComposeCommand)
@click.option("--all", "-a", is_flag=True, expose_value=False, hidden=True)
@click.option("--quiet", "-q", is_flag=True, help="Print only the project names.")
@format_option
def ls(quiet: bool) -> None:
    """List the deployed Compose projects. The list shows the user and the source location of each project's last
    deployment.

    All namespaces are included unless you pass --namespace.
    """
    from cloudless.cli.compose.output_formats import PROJECTS
    from cloudless.cli.output.formats import show_list
    from cloudless.client.compose.status import list_projects

    options = current()
    with options.client() as client:
        projects = list_projects(client, options.namespace)
    if not quiet:
        return show_list(options, PROJECTS, projects)
    for project in projects:
        click.echo(project.name)


@click.command("stop", cls=ProjectCommand)
@services_argument
@same_project_option
@stop_timeout_option
@wait_option
def stop(services: tuple[str, ...], stop_timeout: int | None, wait_timeout: float) -> None:
    """Stop the services in reverse dependency order. `start` and `up` restore the previous number of replicas."""
    from cloudless.client.compose.service_lifecycle import stop_workloads

    with current().client() as client:
        workloads = open_selected_project(client).select(services)
        stop_workloads(client, list(workloads.values()), wait_timeout, stop_timeout=read_stop_timeout(stop_timeout))
    _show_done(workloads, "stopped")


@click.command("start", cls=ProjectCommand)
@services_argument
@accept_option
@same_project_option
@wait_option
def start(services: tuple[str, ...], wait_timeout: float) -> None:
    """Start stopped or exited services and their dependencies. Changes to the Compose files are not applied."""
    from cloudless.client.compose.releases.restart_release import RELEASE_READS
    from cloudless.client.compose.service_startup import start_services
    from cloudless.client.transport.read_cache import reuse_reads

    with current().client() as client, reuse_reads():
        deployed = open_selected_project(client, *RELEASE_READS)
        with _follow_releases(client, deployed, services, wait_timeout):
            workloads = start_services(client, deployed, services, wait_timeout)
    _show_done(workloads, "started")


@click.command("restart", cls=ProjectCommand)
@services_argument
@click.option("--no-deps", is_flag=True, help="Do not restart dependent services that have `restart: true`.")
@accept_option
@same_project_option
@wait_option
def restart(services: tuple[str, ...], no_deps: bool, wait_timeout: float) -> None:
    """Restart the services by replacing their containers.

    By default, each container stops before its replacement starts. Changes to the Compose files are not applied, but
    a newer image from `compose build`, `compose pull` or `image push` is deployed as a release.
    """
    from cloudless.client.compose.releases.restart_release import RELEASE_READS
    from cloudless.client.compose.service_startup import restart_services
    from cloudless.client.transport.read_cache import reuse_reads

    project = None if no_deps or not services else get_project_selection().find_project()
    with current().client() as client, reuse_reads():
        deployed = open_selected_project(client, *RELEASE_READS)
        with _follow_releases(client, deployed, services, wait_timeout):
            workloads = restart_services(client, deployed, services, project, wait_timeout)
    _show_done(workloads, "restarted")


def _follow_releases(
    client: Client, deployed: DeployedProject, services: Sequence[str], timeout_s: float
) -> AbstractContextManager[None]:
    from cloudless.cli.compose.terminal_hooks import TerminalHooks
    from cloudless.client.compose.releases.restart_release import follow_releases
    from cloudless.client.compose.safeguards.risk_review import RiskReview

    review = RiskReview(client, TerminalHooks(), deployed.namespace, get_project_selection().accepted_risks)
    return follow_releases(client, deployed, services, review, timeout_s)


def _show_done(services: Iterable[str], status: str) -> None:
    from cloudless.cli.output.formats import show_done

    for service in services:
        show_done(current(), "service", service, status)
