"""The `token` commands, which manage the join tokens for coordinators, agents and users."""

from __future__ import annotations

import shlex
import sys
from typing import TYPE_CHECKING

import click

from cloudless.cli.lazy_commands import LazyGroup
from cloudless.cli.options.access_scope import confirm_cloned_data, share_data_option, warn_about_unknown_projects
from cloudless.cli.options.client_options import Options
from cloudless.cli.options.confirmation import accepts_yes
from cloudless.cli.options.durations import Duration
from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.name_completion import NAMESPACE, TOKEN
from cloudless.cli.options.unsupported_options import cluster_wide, ignores_namespace
from cloudless.cli.options.write_options import request_id_option

if TYPE_CHECKING:
    from cloudless.client.transport.sync_client import Client

ROLES = ("agent", "coordinator", "viewer", "operator", "admin")


@click.group(cls=LazyGroup)
def token() -> None:
    """Manage join tokens. Each token grants one role and has a limited lifetime and number of uses."""


@token.command("create", cls=Command)
@click.option(
    "--role", type=click.Choice(ROLES), default="agent", show_default=True, help="Role that the token grants."
)
@click.option(
    "--ttl",
    type=Duration(),
    default="1h",
    show_default=True,
    metavar="DURATION",
    help="Lifetime of the token, such as 30m, 24h or 7d.",
)
@click.option(
    "--uses",
    type=click.IntRange(1),
    default=1,
    show_default=True,
    metavar="N",
    help="Number of times that the token can be used.",
)
@click.option(
    "--name",
    "names",
    multiple=True,
    metavar="ID|PREFIX*",
    help="Restrict the token to these IDs or ID prefixes. A token for an exact ID can also replace the "
    "existing identity with that ID.",
)
@click.option(
    "--bind",
    "--namespace",
    "-n",
    "namespaces",
    type=NAMESPACE,
    multiple=True,
    metavar="NAMESPACE",
    help="Restrict a viewer or operator to this namespace.",
)
@click.option("--description", default="", metavar="TEXT", help="Description to show in `token list`.")
@share_data_option
@request_id_option
def create(
    role: str,
    ttl: int,
    uses: int,
    names: tuple[str, ...],
    namespaces: tuple[str, ...],
    description: str,
    share_data: bool,
    request_id: str,
) -> None:
    """Create and print a join token. The token cannot be shown again because the cluster stores only its hash.

    For a CI pipeline, use `cloudless credential create` instead.
    """
    from cloudless.client.operations.identity.join_tokens import create_token

    options = current()
    namespaces = _choose_namespaces(options, role, namespaces)
    with options.client() as client:
        warn_about_unknown_projects(client, namespaces)
        confirm_cloned_data(client, role, namespaces, share_data=share_data)
        response = create_token(
            client,
            role,
            ttl_s=ttl,
            uses=uses,
            names=names,
            namespaces=namespaces,
            description=description,
            request_id=request_id,
        )
        if options.output in ("json", "yaml"):
            from cloudless.cli.output.formats import show_plain
            from cloudless.cli.output.serialization import to_plain

            return show_plain(options, to_plain(response))
        click.echo(response.token)
        # Include the token only on a terminal, for easy pasting. CI logs may capture stderr and must not contain it.
        secret = response.token if sys.stderr.isatty() else "-"
        click.echo(build_join_command(client, options, role, names, secret), err=True)


def _choose_namespaces(options: Options, role: str, bound: tuple[str, ...]) -> tuple[str, ...]:
    """Return the namespaces to which a new join token is restricted. `-n` has the same effect before and after the
    subcommand.
    """
    selected = "" if role in ("agent", "coordinator") else options.namespace_option
    if not bound and not selected and options.namespace and role in ("viewer", "operator"):
        click.echo(
            f"warning: the token is valid for all namespaces; use `--bind {options.namespace}` to restrict it", err=True
        )
    return bound or ((selected,) if selected else ())


def build_join_command(client: Client, options: Options, role: str, names: tuple[str, ...], secret: str) -> str:
    """Build the command that a new host or user runs to join the cluster."""
    coordinators, context = _find_coordinators(client, options, role), options.find_context()
    join_addresses = ",".join(context.join_addresses) if context else ""
    if role not in ("agent", "coordinator"):
        return shlex.join(
            ["cloudless", "login", "-c", coordinators, *(["--join-address", join_addresses] if join_addresses else [])]
        )
    command = ["cloudless", role, "install", "--join", coordinators, "--token", secret]
    if len(names) == 1 and not names[0].endswith("*"):
        command += ["--name", names[0]]
    return shlex.join([*command, *(["--set", f"ENROL_AT={join_addresses}"] if join_addresses else [])])


def _find_coordinators(client: Client, options: Options, role: str) -> str:
    """Return the coordinator addresses for a new host or user as a comma-separated list, omitting the default port."""
    from cloudless.client.operations.identity.ci_credentials import choose_login_addresses
    from cloudless.client.operations.identity.join_tokens import list_advertised_addresses

    if role in ("agent", "coordinator"):
        addresses = list_advertised_addresses(client) or options.addresses()
    else:
        addresses = choose_login_addresses(client, options.addresses())
    return ",".join(address.removesuffix(":8080") for address in addresses)


@token.command("list", cls=Command)
@click.option("--all", "-a", "everything", is_flag=True, help="Include expired, used and revoked tokens.")
@ignores_namespace("tokens are cluster-wide and do not belong to a namespace.")
def list_tokens(everything: bool) -> None:
    """List join tokens without their secrets."""
    from cloudless.cli.output.formats import show_list
    from cloudless.cli.output.identity_views import TOKENS
    from cloudless.client.operations.identity import join_tokens

    options = current()
    with options.client() as client:
        tokens = join_tokens.list_tokens(client, include_unusable=everything, read=options.read())
    show_list(options, TOKENS, tokens, empty="no tokens found; create one with `cloudless token create`")


@token.command("revoke", cls=Command)
@click.argument("ids", type=TOKEN, nargs=-1, required=True)
@accepts_yes
@cluster_wide
def revoke(ids: tuple[str, ...]) -> None:
    """Revoke join tokens immediately.

    IDS are token IDs from `token list`, or complete tokens. Identities that already joined with these tokens stay
    valid; use `identity revoke` to revoke them.
    """
    from cloudless.cli.interaction.batch_errors import defer_errors
    from cloudless.cli.output.formats import show_done
    from cloudless.client.operations.identity.join_tokens import revoke_token

    with current().client() as client, defer_errors() as attempt:
        for text in ids:
            with attempt():
                show_done(current(), "token", revoke_token(client, text), "revoked")
