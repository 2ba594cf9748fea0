"""The `console publish`, `console unpublish` and `console status` commands."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

import click

from cloudless.cli.options.client_options import Options
from cloudless.cli.options.confirmation import accepts_yes
from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.unsupported_options import cluster_wide, no_names
from cloudless.cli.options.waiting import wait_options

if TYPE_CHECKING:
    from cloudless.rpc.v1.console_address_pb2 import GetConsoleStatusResponse

FILE_BYTES_MAX = 1 << 20


@click.command(cls=Command)
@click.argument("host")
@click.option(
    "--tls",
    type=click.Choice(["auto", "internal"]),
    help="Issuer of the certificate. `auto` uses the ACME server, or the internal CA for a private host name. "
    "Default: auto, or the current setting for HOST.",
)
@click.option(
    "--certificate",
    "files",
    multiple=True,
    metavar="FILE",
    help="Use a custom certificate. Repeat the option if the chain and the unencrypted key are in separate files.",
)
@wait_options(200.0)
@accepts_yes
@cluster_wide
@no_names
def publish(host: str, tls: str | None, files: tuple[str, ...], wait: bool, wait_timeout: float) -> None:
    """Publish the console at https://HOST, so that users can sign in without the CLI.

    First point the DNS records of HOST at the coordinator hosts. If the console is already published at another host
    name, it moves to HOST, and all users must sign in again.
    """
    from cloudless.adapters.pki.certificate_files import read_certificate_files
    from cloudless.cli.options.secret_input import read_value
    from cloudless.client.operations.network.console_address import (
        get_console_status,
        publish_console,
        wait_until_served,
    )

    if tls and files:
        raise click.UsageError("--tls cannot be combined with --certificate")
    options = current()
    bundle = read_certificate_files({file: read_value(file, file, FILE_BYTES_MAX) for file in files}) if files else None
    with options.client() as client:
        publish_console(client, host, tls, bundle)
        _show_status(options, wait_until_served(client, wait_timeout) if wait else get_console_status(client))
    click.echo("To sign in, create a one-time link with `cloudless console link`.", err=True)


@click.command(cls=Command)
@accepts_yes
@cluster_wide
@no_names
def unpublish() -> None:
    """Make the console private again.

    This ends all sessions, invalidates all sign-in links and deletes the console's certificate. Users keep their roles.
    """
    from cloudless.cli.output.formats import show_result
    from cloudless.client.operations.network.console_address import unpublish_console

    options = current()
    with options.client() as client:
        changed = unpublish_console(client)
    text = "the console is now private, and all sessions have ended" if changed else "the console is already private"
    show_result(options, text, {"changed": changed})


@click.command(cls=Command)
@no_names
def status() -> None:
    """Show the address of the published console, its certificate and the nodes that serve it."""
    from cloudless.client.operations.network.console_address import get_console_status

    options = current()
    with options.client() as client:
        _show_status(options, get_console_status(client, read=options.read()))


def _show_status(options: Options, response: GetConsoleStatusResponse) -> None:
    from cloudless.cli.output.formats import show_fields, show_plain
    from cloudless.cli.output.serialization import to_plain

    if options.output in ("json", "yaml"):
        show_plain(options, {name: value for name, value in to_plain(response).items() if name != "header"})
    else:
        show_fields(options, _list_fields(response))


def _list_fields(response: GetConsoleStatusResponse) -> Iterator[tuple[str, str]]:
    yield "State", response.state.lower()
    if not response.url:
        return
    yield "URL", response.url
    certificate = response.certificate
    yield (
        "Certificate",
        certificate.state.lower() + (f", issued by {certificate.issuer_name}" if certificate.issuer_name else ""),
    )
    if certificate.source == "INTERNAL":
        yield "Trust", "browsers need the root certificate that `cloudless certificate root` prints"
    for server in response.servers:
        yield f"Node {server.node_id}", server.problem or f"serving at {server.host}, port {server.https_port}"
    if response.state in ("DEGRADED", "UNAVAILABLE"):
        yield "Problem", response.problem
        yield "Fix", response.hint
