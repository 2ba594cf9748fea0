"""The `console grant` command, which grants a role to a user or an OIDC account."""

from __future__ import annotations

import click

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
@click.option("--all-namespaces", is_flag=True, help="Give a viewer or operator access to all namespaces.")
@click.option(
    "--account",
    default="",
    metavar="ID",
    help="OIDC account that signs in as NAME (see `cloudless console account list`).",
)
@rejects_namespace("use --bind NAMESPACE to restrict a user to a namespace.")
def grant(name: str, role: str | None, namespaces: tuple[str, ...], all_namespaces: bool, account: str) -> None:
    """Change the role of a user, or grant a role to an OIDC account.

    The role and the namespaces replace the user's permissions immediately, in the console and in the CLI. The
    roles viewer and operator require either --bind or --all-namespaces.

    With --account and --role, NAME is added as a new user. With only --account, NAME must be an existing user.
    """
    from cloudless.cli.output.formats import show_done
    from cloudless.client.operations.identity.sign_in import grant_role

    name = name.removeprefix("user/")
    if not role and not account:
        raise click.UsageError("specify --role, --account or both")
    if all_namespaces and (namespaces or not role):
        raise click.UsageError("--all-namespaces requires --role and cannot be combined with --bind")
    # With a default of all namespaces, demoting a restricted user would expose the other projects to that user.
    if role in ("viewer", "operator") and not namespaces and not all_namespaces:
        raise click.UsageError(f"specify where the role {role} applies, with --bind NAMESPACE or --all-namespaces")
    with current().client() as client:
        grant_role(client, name, role, namespaces, account.removeprefix("account/"))
    show_done(current(), "person", name, "configured")
