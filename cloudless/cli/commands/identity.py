"""The `identity` commands, which list and revoke identities."""

from __future__ import annotations

from itertools import chain

import click

from cloudless.cli.lazy_commands import LazyGroup
from cloudless.cli.options.confirmation import confirm_plan, describe_cluster
from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.unsupported_options import cluster_wide, ignores_namespace

KINDS = ("coordinator", "agent", "person", "ci")


@click.group(cls=LazyGroup)
def identity() -> None:
    """List and revoke the identities of coordinators, agents, users and CI credentials."""


@identity.command("list", cls=Command)
@click.option("--kind", type=click.Choice(KINDS), help="List only identities of this kind.")
@ignores_namespace("identities are cluster-wide and do not belong to a namespace.")
def list_identities(kind: str | None) -> None:
    """List identities with their roles and join tokens."""
    from cloudless.cli.output.formats import show_list
    from cloudless.cli.output.identity_views import IDENTITIES
    from cloudless.client.operations.identity import identities

    options = current()
    with options.client() as client:
        matches = identities.list_identities(client, kind or "", options.read())
    show_list(
        options,
        IDENTITIES,
        matches,
        empty="no identities found; run `cloudless token create` to create a join token",
    )


@identity.command("revoke", cls=Command)
@click.argument("kind", metavar=f"{{{'|'.join(KINDS)}}}")
@click.argument("names", nargs=-1)
@click.option(
    "--reason",
    default="",
    metavar="TEXT",
    help="Reason for the revocation. The owner of the revoked identity can see this text.",
)
@click.option(
    "--rotate",
    is_flag=True,
    help="When revoking a coordinator, also remove its etcd member and rotate the cluster key and the CAs.",
)
@click.option(
    "--force",
    is_flag=True,
    help="With --rotate, remove the etcd member even if some coordinators cannot connect to each other.",
)
@click.option("--yes", "-y", is_flag=True, help="With --rotate, do not ask for confirmation.")
@cluster_wide
def revoke(kind: str, names: tuple[str, ...], reason: str, rotate: bool, force: bool, yes: bool) -> None:
    """Revoke identities immediately, even if their certificates are still valid.

    Tokens that a revoked identity created stop working. CI credentials that it created stay valid.

    A coordinator has the cluster key and therefore access to the private keys of the CAs. If a coordinator was
    compromised, use --rotate to remove its etcd member, rotate the cluster key and start rotating all CAs. If the
    command is interrupted, run it again.
    """
    from cloudless.cli.interaction.batch_errors import defer_errors
    from cloudless.cli.output.formats import show_done
    from cloudless.client.operations.identity.ci_credentials import warn_about_credentials_of
    from cloudless.client.operations.identity.coordinator_revocation import (
        connect_to_other_coordinators,
        rotate_exposed_keys,
    )
    from cloudless.client.operations.identity.identities import revoke_identity

    kind, names = _parse_identities(kind, names)
    if rotate and kind != "coordinator":
        raise click.UsageError(
            "--rotate can be used only for coordinators, because only coordinators have the cluster key"
        )
    if rotate:
        confirm_plan(
            f"Permanently remove {', '.join(names)} from cluster {describe_cluster()}, "
            "and replace the cluster key and all CAs?",
            yes=yes,
        )
    with connect_to_other_coordinators(current(), names) if kind == "coordinator" else current().client() as client:
        with defer_errors() as attempt:
            for name in names:
                with attempt():
                    revoke_identity(client, kind, name, reason)
                    show_done(current(), kind, name, "revoked")
        if kind == "person":
            warn_about_credentials_of(client, names)
        if rotate:
            for message in chain(rotate_exposed_keys(client, names, force=force), [_NEXT_STEPS]):
                click.echo(message, err=current().output not in ("table", "wide"))


def _parse_identities(kind: str, names: tuple[str, ...]) -> tuple[str, tuple[str, ...]]:
    """Parse the arguments into an identity kind and a tuple of names.

    Both `agent a1 a2` and the list output format `identity/agent/a1` are accepted.
    """
    if "/" in kind:
        pairs = [word.removeprefix("identity/").partition("/") for word in (kind, *names)]
        if len({pair[0] for pair in pairs}) > 1:
            raise click.UsageError(
                "all specified identities must be of the same kind; run a separate command for each kind"
            )
        kind, names = pairs[0][0], tuple(pair[2] for pair in pairs)
    if kind not in KINDS:
        raise click.UsageError(f"unknown identity kind {kind!r}; valid kinds: {', '.join(KINDS)}")
    if not all(names) or not names:
        raise click.UsageError(f"specify the identity to revoke: `cloudless identity revoke {kind} NAME`")
    return kind, names


_NEXT_STEPS = """
Next steps (docs/guides/security.md):
  1. Check `cloudless identity list` for identities that you do not recognize, and revoke them.
  2. With all nodes online, run `cloudless ca rotate --hurry` twice. Wait a minute before each run.
  3. Then replace all CI credentials (`cloudless credential list`), because they still trust the old CA."""
