"""`compose up|plan|down`: bring a project into the cluster, and take it out."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any

import click

from cloudless.cli.commands.compose.options import (
    ProjectCommand,
    chosen,
    same_project_option,
    services_argument,
    wait_option,
    yes_option,
)
from cloudless.cli.options.global_options import current

if TYPE_CHECKING:
    from cloudless.cli.client.sync_client import Client
    from cloudless.rpc.v1.workload_pb2 import ApplyResult


def _read_scale(ctx: click.Context, parameter: click.Parameter, given: tuple[str, ...]) -> dict[str, int]:
    pairs = [one.partition("=") for one in given]
    if not all(count.isdecimal() for _, _, count in pairs):
        raise click.BadParameter("write it as in web=3", ctx, parameter)
    return {service: int(count) for service, _, count in pairs}


def _wish_options(command: Callable[..., Any]) -> Callable[..., Any]:
    for option in (
        click.option("--scale", multiple=True, callback=_read_scale, metavar="SERVICE=N", help="Number of replicas."),
        click.option("--no-deps", is_flag=True, help="Not the services that those named depend on."),
        click.option("--build/--no-build", default=None, help="Build all images, or none. Default: those not pushed."),
        same_project_option,
        services_argument,
    ):
        command = option(command)
    return command


@click.command("up", cls=ProjectCommand)
@_wish_options
@click.option(
    "--detach", "-d", "--wait", is_flag=True, help="Return when the services run; do not follow their output."
)
@click.option("--force-recreate", is_flag=True, help="Replace the tasks also if nothing has changed.")
@click.option("--renew-anon-volumes", "-V", is_flag=True, help="Recreate the services with empty anonymous volumes.")
@click.option("--remove-orphans", is_flag=True, help="Remove services that the files no longer have.")
@click.option(
    "--take-over/--no-take-over",
    default=None,
    help="If this machine's Docker has the project: stop it there and copy its volumes, or leave it. Default: ask.",
)
@yes_option
@wait_option
def up(services: tuple[str, ...], detach: bool, **given: Any) -> None:
    """Build, push and start the services, or update those that have changed; then follow their output.

    Waits until they run. Exits with 10 if one fails or keeps crashing, with 3 if they are still starting after
    --wait-timeout. Ctrl-C leaves them running.
    """
    from cloudless.cli.compose.deployment import Deployment, Wish
    from cloudless.cli.compose.up import UpOptions, bring_up

    wish = Wish(services=services, with_awaited=not given["no_deps"], build=given["build"], scale=given["scale"])
    up_options = UpOptions(
        timeout_s=given["wait_timeout"],
        take_over=given["take_over"],
        remove_orphans=given["remove_orphans"],
        recreate=given["force_recreate"],
        renew_volumes=given["renew_anon_volumes"],
        assume_yes=given["yes"],
    )
    with current().client() as client:
        results = bring_up(Deployment(client, chosen(), wish), up_options)
        _show_results(client, results)
    if not detach:
        _follow({service: one for service, one in results.items() if not services or service in services})


def _show_results(client: Client, results: Mapping[str, ApplyResult]) -> None:
    from cloudless.cli.compose.deployed import list_tasks
    from cloudless.cli.compose.views import list_addresses
    from cloudless.cli.output.formats import show_plain
    from cloudless.cli.output.plain import to_plain

    options = current()
    for service, result in results.items():
        for fault in result.exposure.faults:
            click.echo(f"warning: {service}: {fault}", err=True)
    if options.output in ("json", "yaml"):
        return show_plain(options, [{"service": service, **to_plain(one)} for service, one in results.items()])
    width = max(map(len, results), default=0)
    for service, result in results.items():
        if options.output == "name":
            click.echo(f"workload/{result.namespace}/{result.name}")
            continue
        running = (one for one in list_tasks(client, result.namespace, result.name) if one.state == "RUNNING")
        for address in list_addresses(result.exposure, running):
            click.echo(f"{service:<{width}}  {address}")


def _follow(results: Mapping[str, ApplyResult]) -> None:
    from cloudless.cli.compose.logs import print_services
    from cloudless.rpc.v1.workload_pb2 import ReadLogsRequest

    requests = {
        service: ReadLogsRequest(namespace=one.namespace, workload=one.name, follow=True)
        for service, one in results.items()
    }
    try:
        print_services(current().client, requests, marked=True)
    except KeyboardInterrupt:
        click.echo("\nthe services run on; `cloudless compose stop` or `down` ends them", err=True, nl=False)
        raise


@click.command("plan", cls=ProjectCommand)
@_wish_options
def plan(services: tuple[str, ...], no_deps: bool, build: bool | None, scale: dict[str, int]) -> None:
    """Show what `up` would do: what it would build and store, change, start and stop.

    Nothing is written. Exits with 0 if nothing would change, with 1 if something would or may. An image that is
    yet to be built cannot be compared: its services "may change".
    """
    from cloudless.cli.commands.workload.plan import CHANGES, show_plans
    from cloudless.cli.compose.deployment import Deployment, Wish
    from cloudless.cli.compose.planning import plan_up

    wish = Wish(services=services, with_awaited=not no_deps, build=build, scale=scale)
    with current().client() as client:
        steps, planned = plan_up(Deployment(client, chosen(), wish))
    for step in steps:
        click.echo(step, err=current().output in ("json", "yaml", "name"))
    for one in planned:
        if one.action == "created" and current().output == "table":  # its file says the same
            del one.fields[:]
    if show_plans(planned, is_all=not steps) or steps:
        raise SystemExit(CHANGES)


@click.command("down", cls=ProjectCommand)
@services_argument
@click.option("--volumes", "-v", is_flag=True, help="Also delete named and anonymous volumes, with their data.")
@click.option("--purge", is_flag=True, help="With --volumes: delete the data immediately. This cannot be undone.")
@click.option("--remove-orphans", is_flag=True, help="Also services that the files do not have, or do not start.")
@yes_option
@same_project_option
@wait_option
def down(services: tuple[str, ...], volumes: bool, purge: bool, **given: Any) -> None:
    """Stop and remove the services. Volumes, secrets and configuration files stay.

    `cloudless volume undelete` restores a volume for 24 hours after --volumes has deleted it.
    """
    from cloudless.cli.compose.down import Removal, take_down
    from cloudless.cli.output.formats import show_done

    if purge and not volumes:
        raise click.UsageError("--purge requires --volumes")
    removal = Removal(
        timeout_s=given["wait_timeout"],
        services=services,
        orphans=given["remove_orphans"],
        volumes=volumes,
        purge=purge,
        is_confirmed=given["yes"],
    )
    with current().client() as client:
        for kind, name in take_down(client, chosen(), removal):
            show_done(current(), kind, name, "removed")
