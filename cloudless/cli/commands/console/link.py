"""The `console link` command, which creates a one-time sign-in link."""

from __future__ import annotations

import click

from cloudless.cli.options.access_scope import (
    all_namespaces_option,
    confirm_cloned_data,
    expires_option,
    require_scope,
    share_data_option,
    warn_about_unknown_projects,
)
from cloudless.cli.options.durations import Duration
from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.name_completion import NAMESPACE
from cloudless.cli.options.unsupported_options import no_names, rejects_namespace


@click.command(cls=Command)
@click.argument("name", required=False, default="")
@click.option("--role", type=click.Choice(("viewer", "operator", "admin")), help="Add NAME as a user with this role.")
@click.option(
    "--bind",
    "namespaces",
    type=NAMESPACE,
    multiple=True,
    metavar="NAMESPACE",
    help="Restrict a viewer or operator to this namespace. Can be repeated.",
)
@all_namespaces_option
@share_data_option
@expires_option
@click.option(
    "--ttl",
    type=Duration(),
    default="1h",
    show_default=True,
    metavar="DURATION",
    help="How long the link can be used, up to 7d.",
)
@no_names
@rejects_namespace("use --bind NAMESPACE to restrict a user to a namespace.")
def link(
    name: str,
    role: str | None,
    namespaces: tuple[str, ...],
    all_namespaces: bool,
    share_data: bool,
    access_s: int | None,
    ttl: int,
) -> None:
    """Create a one-time link to sign in to the published console.

    Without NAME, the link is for you. Only admins can create a link for another user. The roles viewer and operator
    require either --bind or --all-namespaces.
    """
    from cloudless.cli.output.formats import show_plain
    from cloudless.cli.output.identity_views import format_remaining
    from cloudless.client.operations.identity.sign_in import create_link

    if ttl <= 0:
        raise click.BadParameter("must be at least 1s", param_hint="--ttl")
    require_scope(role, namespaces, all_namespaces=all_namespaces)
    options = current()
    with options.client() as client:
        warn_about_unknown_projects(client, namespaces)
        confirm_cloned_data(client, role, namespaces, share_data=share_data)
        created = create_link(client, name, role, namespaces, ttl, access_s)
    if options.output in ("json", "yaml"):
        document = {"id": created.id, "user": created.user, "url": created.url, "expiresAtMs": created.expires_at_ms}
        return show_plain(options, document)
    click.echo(created.url)
    remaining = format_remaining(created.expires_at_ms)
    click.echo(f"Anyone with this link can sign in as {created.user} once. It expires in {remaining}.", err=True)
