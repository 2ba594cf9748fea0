"""The `preview` commands. `up --preview` and `down --preview` create and delete a preview."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import click

from cloudless.cli.commands.protect.selection import select_namespace
from cloudless.cli.lazy_commands import LazyGroup
from cloudless.cli.options.confirmation import confirm_plan, yes_option
from cloudless.cli.options.durations import Duration
from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.unsupported_options import no_names

if TYPE_CHECKING:
    from cloudless.rpc.v1.objects_pb2 import PreviewSettings

_FIELDS = {
    "volume": "volumes",
    "secret": "secrets",
    "allow-outbound": "allow_outbound",
    "allow-from": "allow_from",
    "memory": "memory_mb",
    "disk": "disk_mb",
    "ttl": "ttl_s",
}
"""The field of PreviewSettings for each option that --clear takes."""
_DISCLOSURE = (
    "Anyone who can deploy a preview can read all data in these volumes, including deleted rows, and these secrets. "
    "Use previews with data only for trusted branches."
)


def _parse_size(text: str) -> int:
    from cloudless.core.text.quantities import parse_memory_mb

    return max(1, parse_memory_mb(text))  # 0 would select the default.


@click.group(cls=LazyGroup)
def preview() -> None:
    """Manage previews, which are temporary copies of a project. Deploy one with `up --preview NAME`."""


@preview.command(cls=Command)
@click.argument("project", required=False)
@click.option("--domain", metavar="DOMAIN", help="A preview is served at NAME.DOMAIN. Required the first time.")
@click.option(
    "--volume", "volumes", multiple=True, metavar="NAME", help="Volume that --with-data copies. Can be repeated."
)
@click.option(
    "--secret", "secrets", multiple=True, metavar="NAME", help="Secret that --with-data copies. Can be repeated."
)
@click.option("--allow-outbound", is_flag=True, help="Let previews connect to the internet.")
@click.option(
    "--allow-from",
    multiple=True,
    metavar="CIDR",
    help="Admit only visitors from this address range, without a password. Can be repeated.",
)
@click.option("--memory", "memory_mb", type=_parse_size, metavar="SIZE", help="Limit for each service. Default: 1Gi.")
@click.option(
    "--disk",
    "disk_mb",
    type=_parse_size,
    metavar="SIZE",
    help="Limit for a preview's new data on a node. Default: 5Gi.",
)
@click.option(
    "--ttl", "ttl_s", type=Duration(), metavar="DURATION", help="Lifetime after the last deployment. Default: 7d."
)
@click.option(
    "--clear",
    multiple=True,
    type=click.Choice(tuple(_FIELDS)),
    help="Reset the setting of this option to its default. Can be repeated.",
)
@yes_option
@no_names
def enable(project: str | None, clear: tuple[str, ...], yes: bool, **fields: Any) -> None:
    """Allow previews of PROJECT, and choose the data that they may copy. Requires the admin role.

    Previews require a login, which this command prints, and have no internet access.

    Repeating the command keeps the settings that you omit. An option replaces all earlier values of that option.
    PROJECT defaults to the project in the current directory.
    """
    from cloudless.cli.output.formats import show_result
    from cloudless.cli.output.previews import describe_settings
    from cloudless.cli.output.serialization import to_plain
    from cloudless.client.operations.previews import configure_previews, create_login, list_previews
    from cloudless.client.operations.volumes.volume_paths import resolve_project_volume
    from cloudless.rpc.v1.objects_pb2 import PreviewSettings

    if fields["ttl_s"] == 0:
        raise click.BadParameter("must be at least 1s", param_hint="--ttl")
    cleared = {_FIELDS[option]: option for option in sorted(clear)}
    if both := [option for name, option in cleared.items() if fields[name]]:
        raise click.UsageError(f"--{both[0]} cannot be combined with --clear {both[0]}")
    project = select_namespace(project)
    with current().client() as client:
        fields["volumes"] = [resolve_project_volume(client, project, text) for text in fields["volumes"]]
        existing = list_previews(client, project)
        previews = existing.previews
        stored = next((stored for stored in existing.settings if stored.enabled), PreviewSettings())
        kept = {name: getattr(stored, name) for name in fields if name not in cleared}
        given = {name: value for name, value in fields.items() if value}
        requested = PreviewSettings(project=project, enabled=True, **(kept | given))
        if not requested.domain:
            raise click.UsageError(f"previews of project {project} need a domain; add --domain DOMAIN")
        settings = configure_previews(client, requested, dry_run=True)
        for line in describe_settings(settings):
            click.echo(line, err=True)
        _confirm_new_data(stored, settings, yes=yes, allow_outbound=fields["allow_outbound"])
        configure_previews(client, settings)
        login = "" if settings.allow_from else create_login(client, project)
    lines = [f"Previews are enabled. Point *.{settings.domain} to your nodes, unless the cluster manages that zone."]
    if login:
        lines.append(f"Visitors sign in with {login} (user:password). It cannot be shown again.")
    if previews:
        lines.append("Existing previews keep their data, and get the new settings with their next deployment.")
    lines.append(f"Next: cloudless up --preview NAME{' --with-data' * bool(settings.volumes or settings.secrets)}")
    show_result(current(), lines, {**to_plain(settings), "login": login})


def _confirm_new_data(stored: PreviewSettings, settings: PreviewSettings, *, yes: bool, allow_outbound: bool) -> None:
    if {*settings.volumes} <= {*stored.volumes} and {*settings.secrets} <= {*stored.secrets}:
        return
    click.echo(_DISCLOSURE, err=True)
    confirm_plan("Allow previews to copy this data?", yes=yes)
    if settings.allow_outbound:  # The setting may have been chosen when previews had no data.
        question = "Keep the internet access of previews, which could send real email with this data?"
        confirm_plan(question, yes=allow_outbound, option="--allow-outbound")


@preview.command(cls=Command)
@click.argument("project", required=False)
@yes_option
def disable(project: str | None, yes: bool) -> None:
    """Delete all previews of PROJECT, and allow no new ones. Requires the admin role."""
    from cloudless.cli.output.formats import show_done
    from cloudless.client.operations.previews import configure_previews, list_previews
    from cloudless.rpc.v1.objects_pb2 import PreviewSettings

    project = select_namespace(project)
    with current().client() as client:
        if names := ", ".join(status.record.name for status in list_previews(client, project).previews):
            confirm_plan(f"Delete these previews with their data: {names}?", yes=yes)
        configure_previews(client, PreviewSettings(project=project))
    show_done(current(), "project", project, "previews disabled")


@preview.command("list", cls=Command)
def list_all() -> None:
    """List the previews. With `-o wide`, also show the settings of each project."""
    from cloudless.cli.output.formats import show_list
    from cloudless.cli.output.previews import PREVIEWS, describe_settings
    from cloudless.client.operations.previews import list_previews

    options = current()
    with options.client() as client:
        response = list_previews(client, options.namespace, options.read())
    show_list(options, PREVIEWS, response.previews, "no previews found; deploy one with `cloudless up --preview NAME`")
    for settings in response.settings:
        if settings.enabled and options.output == "wide":
            for line in ("", *describe_settings(settings)):
                click.echo(line)
