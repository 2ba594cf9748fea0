"""The `compose up`, `plan` and `down` commands, which deploy and remove a project."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import TYPE_CHECKING, Any

import click

from cloudless.cli.commands.compose.options import (
    ProjectCommand,
    accept_option,
    get_project_selection,
    read_stop_timeout,
    same_project_option,
    services_argument,
    stop_timeout_option,
    wait_option,
)
from cloudless.cli.commands.compose.secrets_option import secrets_option
from cloudless.cli.options.confirmation import yes_option
from cloudless.cli.options.global_options import current
from cloudless.cli.options.help import ExpertOption
from cloudless.cli.options.verbosity import verbose_option
from cloudless.cli.options.volume_backups import parse_at_ms

if TYPE_CHECKING:
    from cloudless.client.compose.deployment.conversion import ServiceSelection
    from cloudless.client.compose.down import DownOptions
    from cloudless.client.transport.sync_client import Client
    from cloudless.core.compose.plan.placement import ServicePlacement
    from cloudless.rpc.v1.workload_pb2 import ApplyResult


def _parse_scale(ctx: click.Context, parameter: click.Parameter, values: tuple[str, ...]) -> dict[str, int]:
    pairs = [value.partition("=") for value in values]
    if not all(count.isdecimal() for _, _, count in pairs):
        raise click.BadParameter("expected SERVICE=N, such as web=3", ctx, parameter)
    return {service: int(count) for service, _, count in pairs}


def _deployment_options(command: Callable[..., Any]) -> Callable[..., Any]:
    for option in (
        click.option("--scale", multiple=True, callback=_parse_scale, metavar="SERVICE=N", help="Number of replicas."),
        click.option("--no-deps", is_flag=True, help="Do not include the services' dependencies."),
        click.option(
            "--build/--no-build",
            default=None,
            help="Always build images (`--build`) or never build them (`--no-build`). Default: build only "
            "images that no node has.",
        ),
        click.option(
            "--bind-mounts/--no-bind-mounts",
            cls=ExpertOption,
            default=None,
            help="Mount local paths such as ./data directly from this node (`--bind-mounts`), or copy them to the "
            "cluster (`--no-bind-mounts`). The project remembers the choice. Default: the remembered choice; a new "
            "project copies the paths, or prompts on a node.",
        ),
        same_project_option,
        secrets_option,
        accept_option,
        services_argument,
    ):
        command = option(command)
    return command


@click.command("up", cls=ProjectCommand)
@_deployment_options
@click.option(
    "--detach",
    "-d",
    "--wait",
    is_flag=True,
    help="Exit as soon as the services are running, and do not follow their logs.",
)
@click.option(
    "--pull",
    type=click.Choice(["always", "missing", "never", "policy"]),
    default="policy",
    help="`always` pulls the images first and updates the services whose image has changed. `missing` pulls only "
    "new images, `never` rejects them, and `policy` follows each service's `pull_policy`. Default: policy.",
)
@click.option("--timestamps", is_flag=True, help="Prefix each log line with its time (UTC).")
@click.option("--no-log-prefix", is_flag=True, help="Do not prefix log lines with the service name.")
@click.option("--force-recreate", is_flag=True, help="Replace the containers even if nothing has changed.")
@click.option(
    "--renew-anon-volumes",
    "-V",
    cls=ExpertOption,
    is_flag=True,
    help="Recreate the services with empty anonymous volumes.",
)
@click.option("--remove-orphans", is_flag=True, help="Remove services that are no longer in the Compose files.")
@click.option(
    "--rollback-on-failure",
    cls=ExpertOption,
    is_flag=True,
    help="If a service fails, roll back the release that this command created. With safe releases, the cluster "
    "does this by default.",
)
@click.option(
    "--take-over/--no-take-over",
    default=None,
    help="Migrate the project from the local Docker daemon: stop its containers and copy their volumes. "
    "After `down --hand-back`, this selects the local data or the cluster's data. Default: prompt.",
)
@click.option(
    "--with-data", is_flag=True, help="With --preview, start from a copy of the project's volumes and secrets."
)
@click.option("--at", metavar="TIME", help="With --with-data, copy the volumes as of TIME, as in `backup restore`.")
@click.option("--upgrade-data", is_flag=True, help="Convert PostgreSQL's data to the major version of its new image.")
@click.option("--dry-run", is_flag=True, help="Show the changes without making them.")
@yes_option
@wait_option
@verbose_option
def up(detach: bool, dry_run: bool, **params: Any) -> None:
    """Build, push and start the services, then follow their logs.

    Services that have changed are updated. The command waits until the services are running. Exits with 10 if a service
    fails or keeps crashing, and with 3 if services are still starting after --wait-timeout or cannot start until you
    act. Ctrl-C leaves the services running.

    Unless you set --wait-timeout, the command waits for as long as a migration makes progress, or for an hour if it has
    no terminal.
    """
    if dry_run:
        return dry_run_up(params)
    results, services = run_up(params), params["services"]
    if not detach:
        followed = {service: result for service, result in results.items() if not services or service in services}
        _follow_logs(followed, timestamps=params["timestamps"], prefixed=not params["no_log_prefix"])


def dry_run_up(params: Mapping[str, Any]) -> None:
    """Print the plan for `up --dry-run`. Options whose effect the plan would omit are rejected."""
    unplanned = {
        "--force-recreate": params["force_recreate"],
        "--with-data": params["with_data"],
        "--at": params["at"],
        "--upgrade-data": params["upgrade_data"],
        "--pull": params["pull"] != "policy",
        "--renew-anon-volumes": params["renew_anon_volumes"],
    }
    if flags := ", ".join(flag for flag, is_given in unplanned.items() if is_given):
        raise click.UsageError(f"--dry-run cannot preview {flags}; omit {flags} to preview the other changes")
    show_plan(params)


def run_up(params: Mapping[str, Any], *, with_next_steps: bool = False) -> Mapping[str, ApplyResult]:
    """Deploy the project with the options of `up`, and print the result."""
    from cloudless.cli.compose.next_steps import (
        describe_new_backups,
        describe_next_steps,
        list_closing_reads,
        read_announced_volumes,
    )
    from cloudless.cli.compose.terminal_hooks import TerminalHooks
    from cloudless.client.compose.deployment.preparation import prepare_deployment
    from cloudless.client.compose.placement.service_nodes import read_placements
    from cloudless.client.compose.releases.previews import open_preview
    from cloudless.client.compose.up import UpOptions, deploy_project
    from cloudless.client.operations.network.maintenance import warn_about_maintenance
    from cloudless.client.transport.read_cache import bypass_cache, reuse_reads

    up_options = UpOptions(
        timeout_s=params["wait_timeout"],
        remove_orphans=params["remove_orphans"],
        recreate=params["force_recreate"],
        renew_volumes=params["renew_anon_volumes"],
        rollback_on_failure=params["rollback_on_failure"],
        upgrade_data=params["upgrade_data"],
        assume_yes=params["yes"],
        take_over=params["take_over"],
    )
    choice = get_project_selection()
    if params["with_data"] and not choice.preview:
        raise click.UsageError("--with-data requires --preview NAME")
    if (at_ms := parse_at_ms(params["at"])) and not params["with_data"]:
        raise click.UsageError("--at requires --preview NAME and --with-data")
    if choice.preview and (params["take_over"] or params["bind_mounts"]):
        raise click.UsageError("--preview cannot be combined with --take-over or --bind-mounts")
    with current().client() as client, reuse_reads():
        if choice.preview:
            with bypass_cache():
                open_preview(
                    client, choice, params["services"], up_options.timeout_s, with_data=params["with_data"], at_ms=at_ms
                )
        invocation, prepared = prepare_deployment(client, choice, _select_services(params), TerminalHooks())
        announced = read_announced_volumes(client, prepared)
        later_reads = list_closing_reads(client, prepared.namespace, with_next_steps=with_next_steps)
        results = deploy_project(invocation, prepared, replace(up_options, later_reads=later_reads))
        addresses = _show_results(client, results, read_placements(client, prepared), len(prepared.cluster.nodes))
        click.echo(invocation.stopwatch.summarize(), err=True)
        if with_next_steps:
            closing_lines = ["", *describe_next_steps(client, prepared, addresses, announced)]
        else:
            closing_lines = list(describe_new_backups(client, prepared, announced))
        for line in closing_lines:
            click.echo(line, err=True)
        warn_about_maintenance(client, invocation.namespace)
    return results


def _select_services(params: Mapping[str, Any]) -> ServiceSelection:
    from cloudless.client.compose.deployment.conversion import ServiceSelection

    return ServiceSelection(
        services=params["services"],
        with_dependencies=not params["no_deps"],
        build=params["build"],
        scale=params["scale"],
        pull=params.get("pull", "policy"),
        bind_mounts=params["bind_mounts"],
    )


def _show_results(
    client: Client, results: Mapping[str, ApplyResult], placements: Mapping[str, ServicePlacement], node_count: int
) -> list[str]:
    """Print the deployed services, and return the addresses that were printed as text."""
    from cloudless.cli.compose.output_formats import format_placements, to_placement_document
    from cloudless.cli.output.formats import show_plain
    from cloudless.cli.output.serialization import to_plain
    from cloudless.client.compose.status import read_addresses

    options = current()
    if options.output in ("json", "yaml"):
        documents = [
            {"service": service, **to_plain(result), **to_placement_document(placements[service])}
            for service, result in results.items()
        ]
        show_plain(options, documents)
        return []
    for line in format_placements(placements, node_count):
        click.echo(line, err=True)
    addresses = []
    width = max(map(len, results), default=0)
    for service, result in results.items():
        if options.output == "name":
            click.echo(f"workload/{result.namespace}/{result.name}")
            continue
        for address in read_addresses(client, result):
            click.echo(f"{service:<{width}}  {address}")
            addresses.append(address)
    return addresses


def _follow_logs(results: Mapping[str, ApplyResult], *, timestamps: bool, prefixed: bool) -> None:
    from cloudless.cli.compose.logs import print_service_logs
    from cloudless.cli.compose.preview_hints import select_preview
    from cloudless.client.operations.tasks.logs import build_log_request

    requests = {
        service: build_log_request(namespace=result.namespace, workload=result.name, follow=True, timestamps=timestamps)
        for service, result in results.items()
    }
    try:
        print_service_logs(current().client(), requests, marked=prefixed)
    except KeyboardInterrupt:
        note = "\nthe services keep running; run `cloudless compose stop` or `down` to stop them"
        click.echo(select_preview(note, get_project_selection().preview), err=True, nl=False)
        raise


@click.command("plan", cls=ProjectCommand)
@_deployment_options
def plan(**params: Any) -> None:
    """Show the changes that `compose up` would make, and the node of each service.

    This command changes nothing. Exits with 0 if there are no changes, and with 1 if there are or may be changes. An
    image that has not been built yet cannot be compared, so its services are reported as "may change".
    """
    from cloudless.cli.commands.workload.plan import EXIT_HAS_CHANGES

    if show_plan(params):
        raise SystemExit(EXIT_HAS_CHANGES)


def show_plan(params: Mapping[str, Any]) -> bool:
    """Print the plan, and return whether there are or may be changes."""
    from cloudless.cli.commands.workload.plan import show_plans
    from cloudless.cli.compose.output_formats import format_placements, to_placement_document
    from cloudless.cli.compose.plan_view import format_plan
    from cloudless.cli.compose.terminal_hooks import TerminalHooks
    from cloudless.client.compose.conversion_notes import warn_about_services
    from cloudless.client.compose.deployment.preparation import prepare_deployment
    from cloudless.client.compose.dry_run import dry_run_deployment
    from cloudless.client.compose.placement.service_nodes import predict_placements
    from cloudless.client.transport.read_cache import reuse_reads

    with current().client() as client, reuse_reads():
        invocation, prepared = prepare_deployment(
            client, get_project_selection(), _select_services(params), TerminalHooks()
        )
        steps, workload_plans, port_conflict = dry_run_deployment(
            invocation,
            prepared,
            remove_orphans=params.get("remove_orphans", False),
        )
        placements = predict_placements(client, prepared, workload_plans)
    is_for_programs = current().output in ("json", "yaml", "name")
    for line in () if is_for_programs else format_placements(placements, len(prepared.cluster.nodes)):
        click.echo(line, err=True)
    for step in steps:
        click.echo(step, err=is_for_programs)
    services = {manifest["metadata"]["name"]: service for service, manifest in prepared.conversion.manifests.items()}
    if not is_for_programs:
        warn_about_services({services.get(planned.name, planned.name): planned.warnings for planned in workload_plans})
    extra_keys = {name: to_placement_document(placements[service]) for name, service in services.items()}
    lines = format_plan(workload_plans, services, has_steps=bool(steps), is_wide=current().output == "wide")
    has_changes = show_plans(workload_plans, lines, extra_keys=extra_keys)
    if port_conflict:
        raise port_conflict
    return has_changes or bool(steps)


@click.command("down", cls=ProjectCommand)
@services_argument
@click.option("--volumes", "-v", is_flag=True, help="Also delete named and anonymous volumes, with their data.")
@click.option("--purge", is_flag=True, help="With --volumes, delete the data immediately. This cannot be undone.")
@click.option(
    "--remove-orphans", is_flag=True, help="Also remove services that are missing or disabled in the Compose files."
)
@click.option(
    "--hand-back",
    is_flag=True,
    help="First copy the volumes and writable folders to this machine, so that Docker Compose can continue with them.",
)
@click.option("--dry-run", is_flag=True, help="List what would be removed without removing it.")
@yes_option
@accept_option
@same_project_option
@stop_timeout_option
@wait_option
def down(services: tuple[str, ...], volumes: bool, purge: bool, **params: Any) -> None:
    """Stop and remove the services. Volumes, secrets and configuration files are kept.

    If you delete volumes with --volumes, you can restore them for 24 hours with `cloudless volume undelete`.
    Unless you select services, --volumes also deletes the project's release history.

    With --preview and without services, the preview is deleted with all its data.
    """
    from cloudless.cli.compose.terminal_hooks import TerminalHooks
    from cloudless.cli.output.formats import show_done
    from cloudless.client.compose.down import DownOptions, remove_project

    if purge and not volumes:
        raise click.UsageError("--purge requires --volumes")
    if params["hand_back"] and (volumes or services or get_project_selection().preview):
        raise click.UsageError(
            "--hand-back moves a whole project and keeps its volumes, so it cannot be combined with --volumes, "
            "--preview or service names"
        )
    if get_project_selection().preview and not services:
        return _delete_preview(params["wait_timeout"], dry_run=params["dry_run"])
    removal = DownOptions(
        timeout_s=params["wait_timeout"],
        stop_timeout=read_stop_timeout(params["stop_timeout"]),
        services=services,
        orphans=params["remove_orphans"],
        volumes=volumes,
        purge=purge,
        dry_run=params["dry_run"],
        assume_yes=params["yes"],
    )
    if params["hand_back"]:
        return _hand_back(removal)
    with current().client() as client:
        for kind, name in remove_project(client, get_project_selection(), removal, TerminalHooks()):
            show_done(current(), kind, name, "would be removed" if removal.dry_run else "removed")


def _hand_back(options: DownOptions) -> None:
    from cloudless.cli.compose.terminal_hooks import TerminalHooks
    from cloudless.cli.output.formats import show_done
    from cloudless.client.compose.deployment.conversion import ServiceSelection
    from cloudless.client.compose.deployment.preparation import prepare_deployment
    from cloudless.client.compose.migration.hand_back.operation import hand_back_project

    with current().client() as client:
        invocation, prepared = prepare_deployment(client, get_project_selection(), ServiceSelection(), TerminalHooks())
        results = hand_back_project(invocation, prepared, options)
    for kind, name in results:
        result = "handed back" if kind == "volume" else "removed"
        show_done(current(), kind, name, f"would be {result}" if options.dry_run else result)


def _delete_preview(timeout_s: float, *, dry_run: bool) -> None:
    from cloudless.cli.output.formats import show_done
    from cloudless.client.compose.identity.target import verify_target
    from cloudless.client.operations.previews import delete_preview, find_preview

    choice = get_project_selection()
    local = choice.find_project()
    project, name = choice.resolve_project_namespace(local), choice.preview
    with current().client() as client:
        verify_target(client, choice, local)
        existed = find_preview(client, project, name) if dry_run else delete_preview(client, project, name, timeout_s)
    result = "would be removed" if dry_run else "removed"
    show_done(current(), "preview", name, result if existed else f"does not exist in project {project}")
