"""`ca …`: the certificate authorities, the cluster key that seals theirs, and the replacement of either."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

import click

from cloudless.cli.lazy import LazyGroup
from cloudless.cli.options.applicability import no_names
from cloudless.cli.options.durations import Duration
from cloudless.cli.options.global_options import Command, current

if TYPE_CHECKING:
    from cloudless.rpc.v1.identity_pb2 import Authority

PURPOSES = ("cluster", "etcd-peers", "etcd-clients")


@click.group(cls=LazyGroup)
def ca() -> None:
    """Manage the certificate authorities (CAs) of the cluster, etcd's peers and etcd's clients, and the cluster key."""


@ca.command("status", cls=Command)
def status() -> None:
    """Show the CAs, their pins and any rotation in progress."""
    from cloudless.cli.client.methods import GET_CA
    from cloudless.rpc.v1.identity_pb2 import GetCaRequest

    with current().client() as client:
        _show(client.call(GET_CA, GetCaRequest()).authorities)


@ca.command("rotate", cls=Command)
@click.argument("purposes", nargs=-1, type=click.Choice(PURPOSES))
@click.option(
    "--hurry", is_flag=True, help="Take the next step now. Nodes that have not received the new CA must enrol again."
)
@click.option(
    "--leaf-lifetime",
    type=Duration(),
    metavar="DURATION",
    help="Certificate lifetime of the new CAs. Default: unchanged.",
)
@click.option("--yes", "-y", is_flag=True, help="Do not ask for confirmation.")
def rotate(purposes: tuple[str, ...], hurry: bool, leaf_lifetime: int | None, yes: bool) -> None:
    """Replace the CAs for PURPOSES, or all three, without downtime.

    The new CA is distributed first, then it signs. The old one is removed when no certificate of it is valid any
    more: after two certificate lifetimes in all. Tokens created before contain the old CA and stop working when the
    new one signs.
    """
    from cloudless.cli.client.methods import ROTATE_CA
    from cloudless.rpc.v1.identity_pb2 import RotateCaRequest
    from cloudless.rpc.v1.objects_pb2 import AuthorityPurpose

    if hurry and not yes:
        click.confirm(
            "Nodes that have not renewed their certificate since the new CA was created will be locked out. Continue?",
            abort=True,
            err=True,
        )
    wanted = [AuthorityPurpose.Value(f"AUTHORITY_PURPOSE_{name.upper().replace('-', '_')}") for name in purposes]
    request = RotateCaRequest(purposes=wanted, hurry=hurry, leaf_lifetime_s=leaf_lifetime or 0)
    with current().client() as client:
        _show(client.call(ROTATE_CA, request).authorities)


@ca.command("key", cls=Command)
@no_names
def key() -> None:
    """Show the id of the cluster key, the progress of its rotation, and which coordinators still lack the new key."""
    from cloudless.cli.client.methods import GET_CLUSTER_KEY
    from cloudless.cli.operations.cluster_key import describe
    from cloudless.cli.output.formats import show_fields, show_plain
    from cloudless.cli.output.plain import to_plain
    from cloudless.rpc.v1.identity_pb2 import GetClusterKeyRequest

    options = current()
    with options.client() as client:
        answer = client.call(GET_CLUSTER_KEY, GetClusterKeyRequest(read=options.read()))
    if options.output in ("json", "yaml"):
        return show_plain(options, to_plain(answer))
    in_use = answer.in_use or "none: without TLS there is no key"
    show_fields(options, [("in use", in_use), ("state", describe(answer))])


@ca.command("rotate-key", cls=Command)
@click.option("--no-wait", is_flag=True, help="Return at once; the cluster continues in the background.")
@click.option("--wait-timeout", default=180.0, show_default=True, metavar="SECONDS", help="Time limit for waiting.")
@click.option(
    "--request-id", default="", metavar="ID", help="Request id. Retrying with the same id has no second effect."
)
@no_names
def rotate_key(no_wait: bool, wait_timeout: float, request_id: str) -> None:
    """Replace the cluster key, which encrypts the CAs' private keys, without downtime.

    Use it if the key was exposed: a compromised coordinator, a lost data directory. Coordinators that are not
    revoked fetch the new key from each other; one that is down fetches it when it returns. Then rotate the CAs too:
    whoever had the old key may have read their private keys. `cloudless identity revoke coordinator ID --rotate`
    does all of this.
    """
    from cloudless.cli.operations.cluster_key import describe, rotate_cluster_key
    from cloudless.cli.output.formats import show_result
    from cloudless.cli.output.plain import to_plain

    with current().client() as client:
        answer = rotate_cluster_key(client, 0.0 if no_wait else wait_timeout, request_id)
    show_result(current(), f"cluster key: {describe(answer)}", to_plain(answer))


def _show(authorities: Iterable[Authority]) -> None:
    from cloudless.cli.output.formats import show_list
    from cloudless.cli.output.identity_views import AUTHORITIES

    show_list(current(), AUTHORITIES, authorities, empty="there is no certificate authority yet")
