"""`token …`: what lets coordinators, agents and people in."""

from __future__ import annotations

import shlex
import sys
from typing import TYPE_CHECKING

import click

from cloudless.cli.lazy import LazyGroup
from cloudless.cli.options.applicability import cluster_wide, ignores_namespace
from cloudless.cli.options.confirmation import accepts_yes
from cloudless.cli.options.durations import Duration
from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.names import NAMESPACE, TOKEN
from cloudless.cli.options.values import Options
from cloudless.errors import CloudlessError

if TYPE_CHECKING:
    from cloudless.cli.client.sync_client import Client

ROLES = ("agent", "coordinator", "viewer", "operator", "admin")


@click.group(cls=LazyGroup)
def token() -> None:
    """Manage join tokens. A token admits a limited number of identities, with one role, for a limited time."""


@token.command("create", cls=Command)
@click.option(
    "--role", type=click.Choice(ROLES), default="agent", show_default=True, help="Role of those who join with it."
)
@click.option(
    "--ttl", type=Duration(), default="1h", show_default=True, metavar="DURATION", help="Valid for: 30m, 24h, 7d."
)
@click.option(
    "--uses", type=click.IntRange(1), default=1, show_default=True, metavar="N", help="How many may join with it."
)
@click.option(
    "--name",
    "names",
    multiple=True,
    metavar="ID|PREFIX*",
    help="Only these ids may join. An id given in full may replace its existing identity.",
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
@click.option("--description", default="", metavar="TEXT", help="Description for `token list`.")
@click.option(
    "--request-id", default="", metavar="ID", help="Request id. Retrying with the same id has no second effect."
)
def create(
    role: str,
    ttl: int,
    uses: int,
    names: tuple[str, ...],
    namespaces: tuple[str, ...],
    description: str,
    request_id: str,
) -> None:
    """Create a token and print it. It cannot be shown again: the cluster keeps only its hash."""
    from cloudless.cli.client.methods import CREATE_TOKEN
    from cloudless.rpc.v1.common_pb2 import WriteOptions
    from cloudless.rpc.v1.identity_pb2 import CreateTokenRequest
    from cloudless.rpc.v1.objects_pb2 import Role

    options = current()
    request = CreateTokenRequest(
        options=WriteOptions(request_id=request_id),
        role=Role.Value(f"ROLE_{role.upper()}"),
        ttl_s=ttl,
        uses=uses,
        names=names,
        namespaces=_choose_namespaces(options, role, namespaces),
        description=description,
    )
    with options.client() as client:
        answer = client.call(CREATE_TOKEN, request)
        if options.output in ("json", "yaml"):
            from cloudless.cli.output.formats import show_plain
            from cloudless.cli.output.plain import to_plain

            return show_plain(options, to_plain(answer))
        click.echo(answer.token)
        # On a terminal it can be pasted; a log of CI, which may show stderr, gets no secret.
        secret = answer.token if sys.stderr.isatty() else "-"
        click.echo(_describe_use(client, options, role, names, secret), err=True)


def _choose_namespaces(options: Options, role: str, bound: tuple[str, ...]) -> tuple[str, ...]:
    """Return the namespaces to bind the token to. `-n` before the command binds it, as `-n` after the command does."""
    selected = "" if role in ("agent", "coordinator") else options.namespace_option
    if not bound and not selected and options.namespace and role in ("viewer", "operator"):
        click.echo(f"warning: the token is for all namespaces; `--bind {options.namespace}` restricts it", err=True)
    return bound or ((selected,) if selected else ())


def _describe_use(client: Client, options: Options, role: str, names: tuple[str, ...], secret: str) -> str:
    """Return the command for the machine that joins, whole."""
    coordinators, chosen = _find_coordinators(client, options), options.find_context()
    doors = ",".join(chosen.join_addresses) if chosen else ""
    if role not in ("agent", "coordinator"):
        return shlex.join(["cloudless", "login", "-c", coordinators, *(["--join-address", doors] if doors else [])])
    words = ["cloudless", role, "install", "--join", coordinators, "--token", secret]
    if len(names) == 1 and not names[0].endswith("*"):
        words += ["--name", names[0]]
    return shlex.join([*words, *(["--set", f"ENROL_AT={doors}"] if doors else [])])


def _find_coordinators(client: Client, options: Options) -> str:
    """Return where others reach the coordinators, by the cluster's word; the usual port is left out."""
    from cloudless.cli.client.methods import GET_STATUS
    from cloudless.rpc.v1.cluster_pb2 import GetStatusRequest

    try:
        told = client.call(GET_STATUS, GetStatusRequest()).coordinators
        addresses = tuple(sorted(one.record.api_address for one in told if one.record.api_address))
    except CloudlessError:
        addresses = ()
    return ",".join(address.removesuffix(":8080") for address in addresses or options.addresses())


@token.command("list", cls=Command)
@click.option("--all", "-a", "everything", is_flag=True, help="Include expired, used and revoked tokens.")
@ignores_namespace("tokens belong to the whole cluster.")
def list_tokens(everything: bool) -> None:
    """List tokens, without their secrets."""
    from cloudless.cli.client.methods import LIST_TOKENS
    from cloudless.cli.output.formats import show_list
    from cloudless.cli.output.identity_views import TOKENS
    from cloudless.rpc.v1.identity_pb2 import ListTokensRequest

    options = current()
    with options.client() as client:
        answer = client.call(LIST_TOKENS, ListTokensRequest(read=options.read(), all=everything))
    show_list(options, TOKENS, answer.tokens, empty="no tokens: `cloudless token create`")


@token.command("revoke", cls=Command)
@click.argument("ids", type=TOKEN, nargs=-1, required=True)
@accepts_yes
@cluster_wide
def revoke(ids: tuple[str, ...]) -> None:
    """Revoke tokens at once. Identities that joined with them stay valid: see `identity revoke`.

    IDS are those of `token list`. A complete token works too.
    """
    from cloudless.cli.client.methods import REVOKE_TOKEN
    from cloudless.cli.operations.several import several
    from cloudless.cli.output.formats import show_done
    from cloudless.core.identity.tokens import find_token
    from cloudless.rpc.v1.identity_pb2 import RevokeTokenRequest

    with current().client() as client, several() as attempt:
        for text in ids:
            with attempt():
                whole = find_token(text)
                token_id = whole.id if whole is not None else text
                client.call(REVOKE_TOKEN, RevokeTokenRequest(id=token_id))
                show_done(current(), "token", token_id, "revoked")
