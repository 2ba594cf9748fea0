"""The `registry` commands, which manage the credentials that nodes use to pull private images."""

from __future__ import annotations

import sys

import click

from cloudless.cli.lazy_commands import LazyGroup
from cloudless.cli.options.confirmation import accepts_yes
from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.name_completion import REGISTRY
from cloudless.cli.options.secret_input import read_text_value


@click.group(cls=LazyGroup)
def registry() -> None:
    """Manage the registry credentials that nodes use to pull images.

    Credentials apply to all namespaces unless you pass --namespace.
    """


@registry.command("login", cls=Command)
@click.argument("registry", type=REGISTRY)
@click.option("--username", "-u", default="", metavar="NAME", help="User name. Default: prompt for the user name.")
@click.option(
    "--file",
    "-f",
    metavar="FILE|-",
    help="File to read the password from. Use - for standard input. Default: prompt for the password.",
)
@click.option(
    "--password-stdin",
    is_flag=True,
    help="Read the password from standard input, like `docker login`. Same as --file -.",
)
@click.option(
    "--helper",
    default="",
    metavar="NAME",
    help="Docker credential helper for short-lived passwords, such as ecr-login. Each node runs its own "
    "docker-credential-NAME program.",
)
@click.option("--no-check", is_flag=True, help="Do not verify the credentials with the registry.")
def login(registry: str, username: str, file: str | None, password_stdin: bool, helper: str, no_check: bool) -> None:
    """Store the credentials that all nodes use for REGISTRY, such as ghcr.io or docker.io. Any existing login for it is
    replaced.
    """
    from cloudless.cli.output.formats import show_done
    from cloudless.client.operations.registries import set_registry_helper, set_registry_login
    from cloudless.core.registry_logins import PASSWORD_BYTES_MAX, parse_registry

    options = current()
    name = parse_registry(registry)
    if helper and (username or file or password_stdin):
        raise click.UsageError(
            "--helper provides the user name and password; omit --username, --file and --password-stdin"
        )
    if password_stdin and file not in (None, "-"):
        raise click.UsageError("--password-stdin cannot be combined with --file; specify only one of them")
    if helper:
        with options.client() as client:
            set_registry_helper(client, name, options.namespace, helper)
    else:
        file = "-" if password_stdin else file
        if not username and (file == "-" or not sys.stdin.isatty()):
            raise click.UsageError("cannot prompt for the user name without a terminal; pass it with --username")
        username = username or click.prompt(f"User name at {name}", err=True)
        entered = read_text_value(f"Password of {username} at {name}", file, PASSWORD_BYTES_MAX)
        password = entered.removesuffix("\n").removesuffix("\r")
        with options.client() as client:
            set_registry_login(client, name, options.namespace, username, password, verify=not no_check)
    scope = f"namespace {options.namespace}" if options.namespace else "all namespaces"
    show_done(options, "registry", name, f"logged in for {scope}")


@registry.command("list", cls=Command)
def list_logins() -> None:
    """List registry logins without their passwords.

    With --namespace, only the logins that apply to workloads in that namespace are listed.
    """
    from cloudless.cli.output.formats import show_list
    from cloudless.cli.output.secret_view import LOGINS
    from cloudless.client.operations.registries import list_registry_logins

    options = current()
    with options.client() as client:
        logins = list_registry_logins(client, options.namespace, read=options.read())
    show_list(
        options, LOGINS, logins, empty="no registry logins found; add one with `cloudless registry login REGISTRY`"
    )


@registry.command("logout", cls=Command)
@click.argument("registry", type=REGISTRY)
@accepts_yes
def logout(registry: str) -> None:
    """Delete the credentials for REGISTRY. Images that were already pulled stay on the nodes."""
    from cloudless.cli.output.formats import show_done
    from cloudless.client.operations.registries import delete_registry_login
    from cloudless.core.registry_logins import parse_registry

    options, name = current(), parse_registry(registry)
    with options.client() as client:
        delete_registry_login(client, name, options.namespace)
    show_done(options, "registry", name, "logged out")
