"""The `compose kill` and `compose rm` commands, which kill running services and remove stopped services."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

import click

from cloudless.cli.commands.compose.options import (
    ProjectCommand,
    get_project_selection,
    open_selected_project,
    same_project_option,
    services_argument,
    wait_option,
)
from cloudless.cli.options.global_options import current

if TYPE_CHECKING:
    from cloudless.client.compose.deployed_project import DeployedProject


def _parse_signal(ctx: click.Context, parameter: click.Parameter, value: str) -> str:
    from cloudless.core.tasks.signals import parse_signal

    try:
        return parse_signal(value)
    except ValueError as error:
        raise click.BadParameter(str(error), ctx, parameter) from error


@click.command("kill", cls=ProjectCommand)
@services_argument
@click.option(
    "--signal", "-s", default="SIGKILL", show_default=True, callback=_parse_signal, help="Signal name or number."
)
@click.option("--remove-orphans", is_flag=True, help="Include services that are not in the Compose files.")
@same_project_option
@wait_option
def kill(services: tuple[str, ...], signal: str, remove_orphans: bool, wait_timeout: float) -> None:
    """Stop the services without a grace period, or send a signal to their containers.

    After SIGKILL, the services stay stopped until `start` or `up`. If another signal makes a container exit, the
    service's restart policy applies.
    """
    from cloudless.cli.output.formats import show_done
    from cloudless.client.compose.service_tasks.kill import kill_services
    from cloudless.client.compose.status import select_workloads
    from cloudless.core.tasks.signals import KILL

    with current().client() as client:
        deployed = open_selected_project(client)
        names = services or _list_services(deployed, with_orphans=remove_orphans)
        killed = kill_services(client, select_workloads(deployed, names) if names else [], signal, wait_timeout)
    for service in killed:
        show_done(current(), "service", service, "killed" if signal == KILL else f"received signal {signal}")
    if not killed:
        click.echo("no service is running", err=True)


@click.command("rm", cls=ProjectCommand)
@services_argument
@click.option("--force", "-f", "--yes", "-y", is_flag=True, help="Do not ask for confirmation.")
@click.option("--stop", "-s", is_flag=True, help="Also stop and remove running services.")
@click.option("--volumes", "-v", is_flag=True, help="Also delete the services' anonymous volumes, with their data.")
@click.option("--all", "-a", is_flag=True, expose_value=False, hidden=True)
@same_project_option
@wait_option
def rm(services: tuple[str, ...], force: bool, stop: bool, volumes: bool, wait_timeout: float) -> None:
    """Remove the services that are stopped or have exited. Named volumes are always kept."""
    from cloudless.cli.compose.prompts import ask_in_namespace
    from cloudless.cli.compose.terminal_hooks import TerminalHooks
    from cloudless.cli.output.formats import show_done
    from cloudless.client.compose.down import DownOptions, remove_project
    from cloudless.client.compose.service_tasks.removal import (
        keep_dependencies,
        list_stopped_services,
        remove_stopped_services,
    )

    with current().client() as client:
        deployed = open_selected_project(client)
        names = list(deployed.select(services)) if services else _list_services(deployed, with_orphans=False)
        if not (names := names if stop else list_stopped_services(client, deployed, names)):
            return click.echo("no service is stopped" + ("" if stop else "; add --stop to stop services"), err=True)
        if not (services or stop) and not (names := keep_dependencies(deployed, names)):
            return None
        if not force:
            deletion = " and delete the anonymous volumes" if volumes else ""
            ask_in_namespace(deployed.namespace, f"Remove service {', '.join(names)}{deletion}?", option="--force")
        options = DownOptions(
            timeout_s=wait_timeout, services=names, volumes=volumes, keeps_named_volumes=True, assume_yes=True
        )
        remove = remove_project if stop else remove_stopped_services
        for kind, name in remove(client, get_project_selection(), options, TerminalHooks()):
            show_done(current(), kind, name, "removed")


def _list_services(deployed: DeployedProject, *, with_orphans: bool) -> Sequence[str]:
    """Return the deployed services that are active in the Compose files, or all of them if there are no files."""
    project = None if with_orphans else get_project_selection().find_project()
    return [name for name in deployed.services if project is None or name in project.document.get("services", {})]
