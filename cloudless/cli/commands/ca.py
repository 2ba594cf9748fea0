"""The `ca` commands, which show and rotate the certificate authorities and the cluster key."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

import click

from cloudless.cli.lazy_commands import LazyGroup
from cloudless.cli.options.confirmation import confirm_plan, yes_option
from cloudless.cli.options.durations import Duration
from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.unsupported_options import no_names
from cloudless.cli.options.waiting import wait_options
from cloudless.cli.options.write_options import request_id_option
from cloudless.errors import CloudlessError

if TYPE_CHECKING:
    from cloudless.rpc.v1.identity_pb2 import Authority

PURPOSES = ("cluster", "etcd-peers", "etcd-clients")


@click.group(cls=LazyGroup)
def ca() -> None:
    """Manage the certificate authorities (CAs) and the cluster key.

    There are three CAs: one for the cluster, one for etcd peers and one for etcd clients.
    """


@ca.command("status", cls=Command)
def status() -> None:
    """Show the CAs, their fingerprints (pins) and any rotation in progress."""
    from cloudless.client.operations.identity.authorities import list_authorities

    with current().client() as client:
        _show_authorities(list_authorities(client))


@ca.command("rotate", cls=Command)
@click.argument("purposes", nargs=-1, type=click.Choice(PURPOSES))
@click.option(
    "--hurry",
    is_flag=True,
    help="Advance to the next step of the CA rotation immediately. Nodes that have not received the new CA "
    "must enroll again.",
)
@click.option(
    "--leaf-lifetime",
    type=Duration(),
    metavar="DURATION",
    help="Lifetime of the certificates that the new CAs issue. Default: unchanged.",
)
@request_id_option
@yes_option
def rotate(purposes: tuple[str, ...], hurry: bool, leaf_lifetime: int | None, request_id: str, yes: bool) -> None:
    """Rotate the certificate authorities without downtime.

    PURPOSES selects the CAs to rotate. By default, all three are rotated. The new CA is distributed first and then
    starts signing certificates. The old CA is removed when all certificates that it issued have expired, which takes
    two certificate lifetimes in total. Existing tokens contain the old CA and stop working when the new CA starts
    signing.
    """
    from cloudless.client.operations.identity.authorities import rotate_authorities

    if hurry:
        confirm_plan(
            "Nodes that are offline must enroll again. Other users must sign in again. Continue?",
            yes=yes,
        )
        _renew_own_certificate()
    with current().client() as client:
        _show_authorities(
            rotate_authorities(client, purposes, hurry=hurry, leaf_lifetime_s=leaf_lifetime or 0, request_id=request_id)
        )
    if hurry:
        try:
            _renew_own_certificate()
        except (CloudlessError, OSError) as error:  # Repeating the command would take the next step.
            click.echo(f"warning: the step is complete, but your own certificate was not renewed: {error}", err=True)


def _renew_own_certificate() -> None:
    """The caller must trust the new CA before it signs, and have its certificate before the old CA is removed."""
    from cloudless.client.identity.contexts import ContextFile
    from cloudless.client.identity.login import renew_credentials

    options = current()
    if options.ci_credential is None and (context := options.find_context()):
        renew_credentials(ContextFile(), context, options.addresses())


@ca.command("key", cls=Command)
@no_names
def key() -> None:
    """Show the cluster key ID and the progress of a key rotation.

    The output lists the coordinators that do not have the new key yet.
    """
    from cloudless.cli.output.formats import show_fields, show_plain
    from cloudless.cli.output.serialization import to_plain
    from cloudless.client.operations.identity.cluster_key import describe_key_rotation, get_cluster_key

    options = current()
    with options.client() as client:
        response = get_cluster_key(client, read=options.read())
    if options.output in ("json", "yaml"):
        return show_plain(options, to_plain(response))
    in_use = response.in_use or "no cluster key is in use because TLS is disabled"
    show_fields(options, [("in use", in_use), ("state", describe_key_rotation(response))])


@ca.command("rotate-key", cls=Command)
@wait_options(180.0)
@request_id_option
@no_names
def rotate_key(wait: bool, wait_timeout: float, request_id: str) -> None:
    """Rotate the cluster key without downtime.

    The cluster key encrypts secrets, stored credentials and the private keys of the CAs. Rotate it if it was exposed,
    for example through a compromised coordinator or a lost data directory. Coordinators that are not revoked fetch the
    new key from each other. A coordinator that is down fetches the key when it comes back.

    Afterwards, rotate the CAs too, because anyone who had the old key may have read their private keys. `cloudless
    identity revoke coordinator ID --rotate` performs all of these steps.
    """
    from cloudless.cli.output.formats import show_result
    from cloudless.cli.output.serialization import to_plain
    from cloudless.client.operations.identity.cluster_key import describe_key_rotation, rotate_cluster_key

    with current().client() as client:
        response = rotate_cluster_key(client, wait_timeout if wait else 0.0, request_id)
    show_result(current(), f"cluster key: {describe_key_rotation(response)}", to_plain(response))


def _show_authorities(authorities: Iterable[Authority]) -> None:
    from cloudless.cli.output.formats import show_list
    from cloudless.cli.output.identity_views import AUTHORITIES

    show_list(current(), AUTHORITIES, authorities, empty="no certificate authority exists yet")
