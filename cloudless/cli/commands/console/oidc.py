"""The `console oidc` commands, which configure single sign-on."""

from __future__ import annotations

import click

from cloudless.cli.lazy_commands import LazyGroup
from cloudless.cli.options.confirmation import accepts_yes
from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.unsupported_options import cluster_wide, ignores_namespace, no_names

SECRET_BYTES_MAX = 1_024


@click.group(cls=LazyGroup)
def oidc() -> None:
    """Configure single sign-on through an OpenID Connect provider."""


@oidc.command("set", cls=Command)
@click.argument("issuer")
@click.option("--client-id", required=True, metavar="ID", help="Client ID that the provider has assigned.")
@click.option("--file", "-f", metavar="FILE", help="Read the client secret from a file, or from stdin with `-`.")
@click.option("--public-client", is_flag=True, help="The client has no secret.")
@cluster_wide
def set_command(issuer: str, client_id: str, file: str | None, public_client: bool) -> None:
    """Enable single sign-on through the provider with the URL ISSUER.

    The command prompts for the client secret. Changing the issuer signs out the users of the previous provider.
    """
    from cloudless.cli.options.secret_input import read_value
    from cloudless.cli.output.formats import show_done
    from cloudless.client.operations.identity.sign_in import set_provider

    if public_client and file is not None:
        raise click.UsageError("--public-client and --file cannot be used together")
    secret = b"" if public_client else read_value("Client secret", file, SECRET_BYTES_MAX).strip()
    if not secret and not public_client:
        raise click.UsageError("the client secret is empty; use --public-client if the client has no secret")
    with current().client() as client:
        set_provider(client, issuer, client_id, secret.decode(errors="replace"))
    show_done(current(), "console", "oidc", "configured")


@oidc.command("get", cls=Command)
@no_names
@ignores_namespace("single sign-on applies to the whole cluster.")
def get_command() -> None:
    """Show the OIDC settings and the redirect URI to register at the provider."""
    from cloudless.cli.output.formats import show_plain
    from cloudless.cli.output.serialization import to_plain
    from cloudless.client.operations.identity.sign_in import get_provider

    options = current()
    with options.client() as client:
        provider = get_provider(client, options.read())
    if options.output in ("json", "yaml"):
        return show_plain(options, to_plain(provider))
    click.echo(f"Issuer:        {provider.issuer or 'none (single sign-on is disabled)'}")
    click.echo(f"Client ID:     {provider.client_id or 'none'}")
    click.echo(f"Client secret: {'stored' if provider.has_client_secret else 'none'}")
    click.echo(f"Redirect URI:  {provider.redirect_uri or 'none (the console is not published)'}")


@oidc.command("delete", cls=Command)
@accepts_yes
@cluster_wide
def delete() -> None:
    """Disable single sign-on and sign out its users. The users keep their roles."""
    from cloudless.cli.output.formats import show_done
    from cloudless.client.operations.identity.sign_in import delete_provider

    with current().client() as client:
        delete_provider(client)
    show_done(current(), "console", "oidc", "deleted")
