"""`identity …`: who was let in, and locking out."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

import click

from cloudless.cli.lazy import LazyGroup
from cloudless.cli.options.applicability import cluster_wide, ignores_namespace
from cloudless.cli.options.confirmation import describe_cluster
from cloudless.cli.options.global_options import Command, current

if TYPE_CHECKING:
    from cloudless.cli.client.sync_client import Client

KINDS = ("coordinator", "agent", "person")
KEY_TIMEOUT_S = 180.0


@click.group(cls=LazyGroup)
def identity() -> None:
    """List and revoke the identities of coordinators, agents and people."""


@identity.command("list", cls=Command)
@click.option("--kind", type=click.Choice(KINDS), help="Only identities of this kind.")
@ignores_namespace("identities belong to the whole cluster.")
def list_identities(kind: str | None) -> None:
    """List identities, their roles and the tokens they joined with."""
    from cloudless.cli.client.methods import LIST_IDENTITIES
    from cloudless.cli.output.formats import show_list
    from cloudless.cli.output.identity_views import IDENTITIES
    from cloudless.rpc.v1.identity_pb2 import ListIdentitiesRequest

    options = current()
    with options.client() as client:
        answer = client.call(LIST_IDENTITIES, ListIdentitiesRequest(read=options.read(), kind=kind or ""))
    show_list(options, IDENTITIES, answer.identities, empty="no identities yet: `cloudless token create` admits one")


@identity.command("revoke", cls=Command)
@click.argument("kind", metavar=f"{{{'|'.join(KINDS)}}}")
@click.argument("names", nargs=-1)
@click.option("--reason", default="", metavar="TEXT", help="Reason, also shown to the revoked identity.")
@click.option(
    "--rotate",
    is_flag=True,
    help="For coordinators: also remove the etcd member and replace the cluster key and the CAs.",
)
@click.option(
    "--force", is_flag=True, help="With --rotate: remove the member even if connections between coordinators are down."
)
@click.option("--yes", "-y", is_flag=True, help="With --rotate: do not ask for confirmation.")
@cluster_wide
def revoke(kind: str, names: tuple[str, ...], reason: str, rotate: bool, force: bool, yes: bool) -> None:
    """Revoke identities at once, whatever certificates they hold. Tokens that they created stop working.

    A coordinator has the cluster key, and with it the private keys of the CAs. If a coordinator was compromised, use
    --rotate: it removes the etcd member, replaces the cluster key and starts to replace all CAs. If it was
    interrupted, run it again.
    """
    from cloudless.cli.client.methods import REVOKE_IDENTITY
    from cloudless.cli.operations.several import several
    from cloudless.cli.output.formats import show_done
    from cloudless.rpc.v1.identity_pb2 import RevokeIdentityRequest

    kind, names = _read_identities(kind, names)
    if rotate and kind != "coordinator":
        raise click.UsageError("--rotate is for coordinators only: no one else has the cluster key")
    if rotate and not yes:
        click.confirm(
            f"Permanently remove {', '.join(names)} from cluster {describe_cluster()}, "
            "and replace the cluster key and all CAs?",
            abort=True,
            err=True,
        )
    with _client_of_others(names) if kind == "coordinator" else current().client() as client:
        with several() as attempt:
            for name in names:
                with attempt():
                    client.call(REVOKE_IDENTITY, RevokeIdentityRequest(kind=kind, name=name, reason=reason))
                    show_done(current(), kind, name, "revoked")
        if rotate:
            _replace_secrets(client, names, force)


def _read_identities(kind: str, names: tuple[str, ...]) -> tuple[str, tuple[str, ...]]:
    """Return kind and names of identities given as `agent a1 a2`, or as lists print them: `identity/agent/a1`."""
    if "/" in kind:
        pairs = [word.removeprefix("identity/").partition("/") for word in (kind, *names)]
        if len({pair[0] for pair in pairs}) > 1:
            raise click.UsageError("give identities of one kind at a time")
        kind, names = pairs[0][0], tuple(pair[2] for pair in pairs)
    if kind not in KINDS:
        raise click.UsageError(f"{kind!r} is not one of {', '.join(KINDS)}")
    if not all(names) or not names:
        raise click.UsageError(f"name who is to be revoked: `cloudless identity revoke {kind} NAME`")
    return kind, names


def _client_of_others(names: tuple[str, ...]) -> Client:
    """Return a client of the coordinators that are not named: these are not the ones to ask, nor to believe."""
    from cloudless.cli.client.methods import GET_STATUS
    from cloudless.cli.client.sync_client import Client
    from cloudless.errors import Unavailable
    from cloudless.rpc.v1.cluster_pb2 import GetStatusRequest

    options = current()
    with options.client() as client:
        found = client.call(GET_STATUS, GetStatusRequest()).coordinators
    others = tuple(one.record.api_address for one in found if one.record.id not in names and one.record.api_address)
    if not others:
        raise Unavailable(
            f"no other coordinator than {', '.join(names)} is running",
            hint="start another one, or give its address with --coordinator",
        )
    return Client(others, options.timeout_s, options.credentials())


_NEXT_STEPS = """
Next steps (docs/guides/security.md):
  1. Check `cloudless identity list` for identities that you do not know, and revoke them.
  2. Run `cloudless ca rotate --hurry etcd-peers etcd-clients` twice, a minute apart. etcd then rejects the old CAs.
  3. Once all agents have renewed their certificates, run `cloudless ca rotate --hurry cluster` twice."""


def _replace_secrets(client: Client, names: tuple[str, ...], force: bool) -> None:
    """Remove the members first: one that still has a member sees what is written, and writes what it likes."""
    from cloudless.cli.client.methods import REMOVE_MEMBER, ROTATE_CA
    from cloudless.cli.commands.cluster.members import REMOVE_TIMEOUT_S
    from cloudless.cli.operations.cluster_key import describe, rotate_cluster_key
    from cloudless.errors import Conflict, NotFound
    from cloudless.rpc.v1.cluster_pb2 import RemoveMemberRequest
    from cloudless.rpc.v1.identity_pb2 import RotateCaRequest

    report = partial(click.echo, err=current().output not in ("table", "wide"))
    for name in names:
        try:
            request = RemoveMemberRequest(coordinator_id=name, force=force)
            client.call(REMOVE_MEMBER, request, timeout_s=max(REMOVE_TIMEOUT_S, client.timeout_s))
            report(f"coordinator/{name} removed")
        except NotFound:
            report(f"coordinator/{name} has no member")
    report(f"cluster key: {describe(rotate_cluster_key(client, KEY_TIMEOUT_S))}")
    try:
        client.call(ROTATE_CA, RotateCaRequest())
        report("CAs: new ones are being distributed")
    except Conflict as error:
        report(f"CAs: {error.message}")
    report(_NEXT_STEPS)
