"""The `console` command, which serves the web console locally and proxies its requests to a coordinator."""

from __future__ import annotations

import asyncio
import ssl

import click

from cloudless.cli.lazy_commands import LazyGroup
from cloudless.cli.options.client_options import Options
from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.unsupported_options import is_given, text_only

_PACKAGE = "cloudless.cli.commands.console"
_COMMANDS: dict[str, tuple[str, str]] = {
    "publish": (
        f"{_PACKAGE}.address:publish",
        "Publish the console at https://HOST, so that users can sign in without the CLI.",
    ),
    "status": (
        f"{_PACKAGE}.address:status",
        "Show the address of the published console, its certificate and the nodes that serve it.",
    ),
    "unpublish": (f"{_PACKAGE}.address:unpublish", "Make the console private again."),
    "link": (f"{_PACKAGE}.link:link", "Create a one-time link to sign in to the published console."),
    "grant": (f"{_PACKAGE}.grant:grant", "Change the role of a user, or grant a role to an OIDC account."),
    "session": (f"{_PACKAGE}.session:session", "List and revoke console sessions and unused links."),
    "oidc": (f"{_PACKAGE}.oidc:oidc", "Configure single sign-on through an OpenID Connect provider."),
    "account": (f"{_PACKAGE}.account:account", "List and delete the accounts that use single sign-on."),
}


class _ConsoleGroup(Command, LazyGroup):
    """A group that is also a command. It accepts the global options after its name."""


@click.group(cls=_ConsoleGroup, lazy=_COMMANDS, invoke_without_command=True, subcommand_metavar="[COMMAND [ARGS]...]")
@click.option(
    "--listen",
    default="127.0.0.1:0",
    show_default=True,
    metavar="HOST:PORT",
    help="Loopback address to listen on. Port 0 selects a free port.",
)
@click.option("--browser/--no-browser", default=True, help="Open the page in a browser. Default: yes.")
@click.option(
    "--http",
    "http_addresses",
    multiple=True,
    metavar="HOST:PORT",
    help="HTTP address of a coordinator. Use this option if the advertised addresses are not reachable from "
    "this machine.",
)
def console(listen: str, browser: bool, http_addresses: tuple[str, ...]) -> None:
    """Open the web console in a browser. The console uses your permissions.

    Without a subcommand, this command serves the page and forwards its requests to any available coordinator, using
    your certificate. It listens only on the loopback interface and accepts only requests that include the token from
    the printed URL.
    """
    subcommand = click.get_current_context().invoked_subcommand
    if subcommand is None:
        _serve(listen, browser, http_addresses)
    elif any(is_given(name) for name in ("listen", "browser", "http_addresses")):
        raise click.UsageError(f"--listen, --browser and --http cannot be used with `console {subcommand}`")


@text_only
def _serve(listen: str, browser: bool, http_addresses: tuple[str, ...]) -> None:
    from cloudless.cli.console.server import check_loopback, serve

    options = current()
    address = check_loopback(listen)
    asyncio.run(
        serve(
            address,
            lambda: list(http_addresses) or _find_addresses(options),
            lambda: _find_tls(options),
            browser=browser,
        )
    )


def _find_addresses(options: Options) -> list[str]:
    """Return the HTTP addresses that the running coordinators advertise."""
    from cloudless.client.operations.cluster.status import get_status

    with options.client() as client:
        status = get_status(client)
    return [coordinator.record.http_address for coordinator in status.coordinators if coordinator.record.http_address]


def _find_tls(options: Options) -> ssl.SSLContext | None:
    """Return a TLS context with the user's client certificate, or None if the user has no identity.

    The certificate is renewed first if renewal is due.
    """
    from cloudless.adapters.pki.identity_dir import IdentityDir
    from cloudless.client.identity.contexts import ContextFile

    if options.ci_credential is not None:
        raise click.UsageError("the console cannot use a CI credential; unset CLOUDLESS_CREDENTIAL or pass --context")
    context = options.find_context()
    if context is None or options.credentials() is None:
        return None
    directory = IdentityDir(ContextFile().identity_path(context.name))
    tls_context = ssl.create_default_context(cafile=str(directory.roots_file))
    tls_context.load_cert_chain(directory.identity_file)
    return tls_context
