"""`registry login|list|logout`: what nodes fetch private images with."""

from __future__ import annotations

import sys

import click

from cloudless.cli.lazy import LazyGroup
from cloudless.cli.options.confirmation import accepts_yes
from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.hidden_value import read_value
from cloudless.cli.options.names import REGISTRY


@click.group(cls=LazyGroup)
def registry() -> None:
    """Log nodes in to registries, for the images of all namespaces, or of --namespace."""


@registry.command("login", cls=Command)
@click.argument("registry", type=REGISTRY)
@click.option("--username", "-u", default="", metavar="NAME", help="User name. Without it you are asked.")
@click.option(
    "--file",
    "-f",
    metavar="FILE|-",
    help="Read the password from a file, or with - from standard input. Without it you are asked.",
)
@click.option("--password-stdin", is_flag=True, help="The same as --file -, as for `docker login`.")
@click.option(
    "--helper",
    default="",
    metavar="NAME",
    help="For passwords that expire: nodes ask their own program docker-credential-NAME, such as ecr-login.",
)
@click.option("--no-check", is_flag=True, help="Do not ask the registry from here whether it takes the login.")
def login(registry: str, username: str, file: str | None, password_stdin: bool, helper: str, no_check: bool) -> None:
    """Log all nodes in to REGISTRY, such as ghcr.io or docker.io. Takes the place of an earlier login."""
    from cloudless.cli.client.methods import SET_REGISTRY_LOGIN
    from cloudless.cli.operations.registry_check import check_login
    from cloudless.cli.output.formats import show_done
    from cloudless.core.registries import PASSWORD_BYTES_MAX, read_registry
    from cloudless.rpc.v1.secret_pb2 import SetRegistryLoginRequest

    options = current()
    name = read_registry(registry)
    if helper and (username or file or password_stdin):
        raise click.UsageError("--helper returns user name and password: leave out the others")
    if password_stdin and file not in (None, "-"):
        raise click.UsageError("--password-stdin cannot be combined with --file: give only one of them")
    password = ""
    if not helper:
        file = "-" if password_stdin else file
        if not username and (file == "-" or not sys.stdin.isatty()):
            raise click.UsageError("no terminal to ask for the user name: give it by --username")
        username = username or click.prompt(f"User name at {name}", err=True)
        password = _to_text(read_value(f"Password of {username} at {name}", file, PASSWORD_BYTES_MAX))
        fault = "" if no_check else check_login(name, username, password)
        if fault:
            click.echo(f"not checked whether {name} takes the login: {fault}", err=True)
    request = SetRegistryLoginRequest(
        registry=name, namespace=options.namespace, username=username, password=password, helper=helper
    )
    with options.client() as client:
        client.call(SET_REGISTRY_LOGIN, request)
    scope = f"namespace {options.namespace}" if options.namespace else "all namespaces"
    show_done(options, "registry", name, f"logged in for {scope}")


def _to_text(value: bytes) -> str:
    """Return a password without the line end that files and `echo` have, nor the mark that editors begin with."""
    from cloudless.core.text.encodings import decode_text

    try:
        return decode_text(value).removesuffix("\n").removesuffix("\r")
    except ValueError as error:
        raise click.UsageError("the password is not text") from error


@registry.command("list", cls=Command)
def list_logins() -> None:
    """List the logins, without their passwords. With --namespace: those that its workloads use."""
    from cloudless.cli.client.methods import LIST_REGISTRY_LOGINS
    from cloudless.cli.output.formats import show_list
    from cloudless.cli.output.registry_view import LOGINS
    from cloudless.rpc.v1.secret_pb2 import ListRegistryLoginsRequest

    options = current()
    request = ListRegistryLoginsRequest(read=options.read(), namespace=options.namespace)
    with options.client() as client:
        found = client.call(LIST_REGISTRY_LOGINS, request).logins
    show_list(options, LOGINS, found, empty="no logins: `cloudless registry login REGISTRY`")


@registry.command("logout", cls=Command)
@click.argument("registry", type=REGISTRY)
@accepts_yes
def logout(registry: str) -> None:
    """Delete the login to REGISTRY. Images that are on a node stay there."""
    from cloudless.cli.client.methods import DELETE_REGISTRY_LOGIN
    from cloudless.cli.output.formats import show_done
    from cloudless.core.registries import read_registry
    from cloudless.rpc.v1.secret_pb2 import DeleteRegistryLoginRequest

    options, name = current(), read_registry(registry)
    with options.client() as client:
        client.call(DELETE_REGISTRY_LOGIN, DeleteRegistryLoginRequest(registry=name, namespace=options.namespace))
    show_done(options, "registry", name, "logged out")
