"""The `console grant` command, which grants a role to a user or an OIDC account."""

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
from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.name_completion import NAMESPACE
from cloudless.cli.options.unsupported_options import rejects_namespace


@click.command(cls=Command)
@click.argument("name")
@click.option("--role", type=click.Choice(("viewer", "operator", "admin")), help="Role of the user.")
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
    "--account",
    default="",
    metavar="ID",
    help="OIDC account that signs in as NAME (see `cloudless console account list`).",
)
@rejects_namespace("use --bind NAMESPACE to restrict a user to a namespace.")
def grant(
    name: str,
    role: str | None,
    namespaces: tuple[str, ...],
    all_namespaces: bool,
    share_data: bool,
    access_s: int | None,
    account: str,
) -> None:
    """Change the role of a user, or grant a role to an OIDC account.

    The role and the namespaces replace the user's permissions immediately, in the console and in the CLI. The
    roles viewer and operator require either --bind or --all-namespaces.

    With --account and --role, NAME is added as a new user. With only --account, NAME must be an existing user.
    """
    from cloudless.cli.options.durations import format_duration
    from cloudless.cli.output.formats import show_done
    from cloudless.client.operations.identity.sign_in import grant_role

    name = name.removeprefix("user/")
    if not role and not account:
        raise click.UsageError("specify --role, --account or both")
    require_scope(role, namespaces, all_namespaces=all_namespaces)
    with current().client() as client:
        warn_about_unknown_projects(client, namespaces)
        confirm_cloned_data(client, role, namespaces, share_data=share_data)
        grant_role(client, name, role, namespaces, account.removeprefix("account/"), access_s)
    show_done(current(), "person", name, "configured")
    if access_s is not None:
        end = f"ends in {format_duration(access_s)}" if access_s else "has no end"
        click.echo(f"The access of {name} {end}.", err=True)
