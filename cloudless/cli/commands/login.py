"""`login`, `logout`, `whoami`, and `context …`: which cluster, and as whom."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import TYPE_CHECKING

import click

from cloudless.cli.lazy import LazyGroup
from cloudless.cli.options.applicability import is_given, no_names, rejects_namespace
from cloudless.cli.options.confirmation import accepts_yes
from cloudless.cli.options.global_options import Command, current, given_options
from cloudless.cli.options.names import CONTEXT
from cloudless.cli.options.values import Options
from cloudless.errors import BadCredentials

if TYPE_CHECKING:
    from cloudless.cli.identity.contexts import Book, Context


@click.command(cls=Command)
@click.option(
    "--token",
    envvar="CLOUDLESS_LOGIN_TOKEN",
    show_envvar=True,
    metavar="cl1.…",
    help="Token; `-` reads it from standard input. Default: ask on the terminal.",
)
@click.option(
    "--name", metavar="NAME", help="Your name in the cluster. Default: the token's, else your name on this machine."
)
@click.option(
    "--as", "context_name", default="default", show_default=True, metavar="CONTEXT", help="Name of the context."
)
@click.option(
    "--join-address",
    "join_addresses",
    multiple=True,
    metavar="HOST:PORT",
    help="Enrolment address of a coordinator. Default: port 8070 of its host.",
)
@click.option(
    "--coordinator-identity",
    "coordinator_dir",
    type=click.Path(exists=True, file_okay=False, path_type=Path),
    metavar="DIR",
    help="On a coordinator's host: `identity` in its data directory. Makes you an admin without a token.",
)
@no_names
def login(
    token: str | None,
    name: str | None,
    context_name: str,
    join_addresses: tuple[str, ...],
    coordinator_dir: Path | None,
) -> None:
    """Sign in to a cluster with a token for a person, and make it the current context.

    -c HOST is any coordinator, with or without a port; the others are learned from it. Your private key is created here
    and never leaves this machine. The cluster is verified against the token before the token is sent.
    """
    from cloudless.cli.identity.contexts import Context, ContextFile, check_name
    from cloudless.cli.identity.login import own_name, sign_in
    from cloudless.cli.output.formats import show_result

    options = click.get_current_context().ensure_object(Options)  # not what the current context says: this makes one
    if coordinator_dir is not None and is_given("token"):
        raise click.UsageError("--token cannot be combined with --coordinator-identity, which needs no token")
    context = Context(
        name=check_name(_choose_name(context_name, options)),
        coordinators=options.coordinators,
        join_addresses=_read_doors(join_addresses),
        namespace=options.namespace,
    )
    person = name or own_name()
    if coordinator_dir is not None:
        token = _token_of_coordinator(context, coordinator_dir, person)
    if token == "-":  # only then: a script may keep its own data in standard input, and is asked on the terminal
        token = sys.stdin.readline().strip()
    text = token or _ask_token()
    file = ContextFile()
    former = file.load().current
    made = sign_in(file, context, text, person, named=bool(name))
    document = {"clusterId": made.cluster_id, "person": made.person, "context": made.name}
    show_result(options, f"signed in to cluster {made.cluster_id} as {made.person} (context {made.name})", document)
    if former and former != made.name:
        click.echo(f"commands go there now; `cloudless context use {former}` goes back", err=True)


def _choose_name(as_name: str, options: Options) -> str:
    """Return the name of the new context: --context is a synonym of --as."""
    if not is_given("context"):
        return as_name
    if is_given("context_name") and as_name != options.context:
        raise click.UsageError(f"--as is {as_name}, but --context is {options.context}: give only one of them")
    return options.context


def _ask_token() -> str:
    """Ask on the terminal. Without one, as in a pipeline over SSH, standard input has the token."""
    from cloudless.cli.output.terminal import has_terminal

    if has_terminal():
        typed: str = click.prompt("token", hide_input=True, err=True)
        return typed
    read = sys.stdin.readline().strip()
    if not read:
        raise click.UsageError("no terminal to ask for the token: give it with --token, or by standard input")
    return read


def _read_doors(texts: tuple[str, ...]) -> tuple[str, ...]:
    from cloudless.core.text.settings import read_enrol_addresses

    try:
        return read_enrol_addresses(",".join(texts))
    except ValueError as error:
        raise click.BadParameter(str(error), param_hint="--join-address") from error


def _token_of_coordinator(context: Context, directory: Path, person: str) -> str:
    from cloudless.adapters.pki.identity_dir import IdentityDir
    from cloudless.cli.identity.login import create_first_token

    coordinator = IdentityDir(directory).load()
    if coordinator is None:
        raise BadCredentials(
            f"no identity found in {directory}", hint="use the directory `identity` in the coordinator's data directory"
        )
    return create_first_token(context, coordinator, person)


@click.command(cls=Command)
@click.argument("context_name", type=CONTEXT, required=False, metavar="[CONTEXT]")
def logout(context_name: str | None) -> None:
    """Remove CONTEXT (default: the current one) and its key from this machine.

    The identity stays valid. To revoke it: `cloudless identity revoke person NAME`.
    """
    from cloudless.cli.identity.contexts import ContextFile
    from cloudless.cli.output.formats import show_done

    file = ContextFile()
    name = context_name or _chosen(file.load())
    file.forget(name)
    show_done(given_options(), "context", name, "forgotten")


@click.command(cls=Command)
@no_names
def whoami() -> None:
    """Show your identity in the cluster and your permissions."""
    from cloudless.cli.client.methods import WHO_AM_I
    from cloudless.cli.output.formats import show_fields, show_plain
    from cloudless.cli.output.plain import enum_word, to_plain
    from cloudless.rpc.v1.identity_pb2 import WhoAmIRequest
    from cloudless.rpc.v1.objects_pb2 import Role

    options = current()
    with options.client() as client:
        answer = client.call(WHO_AM_I, WhoAmIRequest())
    if options.output in ("json", "yaml"):
        return show_plain(options, to_plain(answer))
    role = enum_word(Role.DESCRIPTOR, answer.role).lower()
    show_fields(
        options,
        [
            ("name", answer.name or "anonymous: the cluster runs without TLS"),
            ("role", role),
            ("bound to", ", ".join(answer.namespaces)),
            ("cluster", answer.header.cluster_id),
            ("asked", answer.header.coordinator_id),
        ],
    )


@click.group(cls=LazyGroup)
def context() -> None:
    """Manage contexts, the clusters you work with."""


@context.command("list", cls=Command)
def list_contexts() -> None:
    """List contexts; `*` marks the current one."""
    from cloudless.cli.identity.contexts import ContextFile
    from cloudless.cli.output.formats import Column, Listing, show_list

    book, options = ContextFile().load(), click.get_current_context().ensure_object(Options)

    def plain(shown: Context) -> dict[str, object]:
        return {
            "name": shown.name,
            "current": shown.name == book.current,
            "person": shown.person,
            "clusterId": shown.cluster_id,
            "namespace": shown.namespace,
            "coordinators": list(shown.coordinators),
            "joinAddresses": list(shown.join_addresses),
        }

    listing: Listing[Context] = Listing(
        kind="context",
        name=lambda c: c.name,
        plain=plain,
        columns=[
            Column("", lambda c: "*" if c.name == book.current else " "),
            Column("NAME", lambda c: c.name),
            Column("PERSON", lambda c: c.person or "-"),
            Column("CLUSTER", lambda c: c.cluster_id or "-"),
            Column("NAMESPACE", lambda c: c.namespace or "-"),
            Column("COORDINATORS", lambda c: ",".join(c.coordinators)),
        ],
    )
    show_list(options, listing, [book.contexts[name] for name in sorted(book.contexts)], empty="no contexts")


@context.command("use", cls=Command)
@click.argument("name", type=CONTEXT)
@rejects_namespace("a context's namespace is set by `cloudless login -n NAME`. Set CLOUDLESS_NAMESPACE to override it.")
def use(name: str) -> None:
    """Make NAME the current context."""
    from cloudless.cli.identity.contexts import ContextFile
    from cloudless.cli.output.formats import show_done

    file = ContextFile()
    file.save(file.load().use(name))
    show_done(given_options(), "context", name, "is the current one")


@context.command("delete", cls=Command)
@click.argument("name", type=CONTEXT)
@accepts_yes
def delete(name: str) -> None:
    """Remove NAME and its key from this machine, like `logout`."""
    from cloudless.cli.identity.contexts import ContextFile
    from cloudless.cli.output.formats import show_done

    ContextFile().forget(name)
    show_done(given_options(), "context", name, "forgotten")


def _chosen(book: Book) -> str:
    options = given_options()
    if is_given("coordinator") and not options.context:
        recognized = options.find_context()
        if recognized is None:
            raise click.UsageError("no context belongs to the cluster at --coordinator: see `cloudless context list`")
        return recognized.name
    name = options.context or book.current
    if not name:
        raise click.UsageError("there is no current context: give a name")
    return name
