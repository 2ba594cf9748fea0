"""The `login`, `logout`, `whoami` and `context` commands, which manage the user's credentials for each cluster."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import TYPE_CHECKING

import click

from cloudless.cli.lazy_commands import LazyGroup
from cloudless.cli.options.client_options import Options
from cloudless.cli.options.confirmation import accepts_yes
from cloudless.cli.options.global_options import Command, current, given_options
from cloudless.cli.options.name_completion import CONTEXT
from cloudless.cli.options.ssh_access import SshAccess, ssh_access_options
from cloudless.cli.options.unsupported_options import is_given, no_names, rejects_namespace
from cloudless.client.environment import CREDENTIAL_VARIABLE
from cloudless.client.progress import warn

if TYPE_CHECKING:
    from cloudless.client.identity.contexts import Context, ContextConfig, ContextFile


@click.command(cls=Command)
@click.option(
    "--token",
    envvar="CLOUDLESS_LOGIN_TOKEN",
    show_envvar=True,
    metavar="cl1.…",
    help="Join token. Use `-` to read it from standard input. Default: prompt for the token.",
)
@click.option(
    "--name",
    metavar="NAME",
    help="Your user name in the cluster. Default: the name in the token, or your local user name if the token "
    "has no name.",
)
@click.option(
    "--as", "context_name", default="default", show_default=True, metavar="CONTEXT", help="Name of the context."
)
@click.option(
    "--join-address",
    "join_addresses",
    multiple=True,
    metavar="HOST:PORT",
    help="Enrollment address of a coordinator. Default: port 8070 on the coordinator's host.",
)
@click.option(
    "--coordinator-identity",
    "coordinator_dir",
    type=click.Path(exists=True, file_okay=False, path_type=Path),
    metavar="DIR",
    help="Path of the `identity` directory in a local coordinator's data directory. Signs you in as an admin "
    "without a token.",
)
@click.option(
    "--ssh",
    is_flag=True,
    help="Sign in as an admin through SSH access to a coordinator, without a token. Without -c or --as, this renews "
    "the current context.",
)
@no_names
@ssh_access_options
def login(
    *,
    token: str | None,
    name: str | None,
    context_name: str,
    join_addresses: tuple[str, ...],
    coordinator_dir: Path | None,
    ssh: bool,
    access: SshAccess,
) -> None:
    """Sign in to a cluster with a user token. The cluster becomes the current context.

    Pass any coordinator with -c HOST; the port is optional. The other coordinators are discovered automatically. Your
    private key is created on this machine and never leaves it. The cluster is verified against the token before the
    token is sent.
    """
    from cloudless.cli.options.addresses import parse_join_addresses
    from cloudless.cli.output.formats import show_result
    from cloudless.client.identity.contexts import Context, ContextFile, check_name

    options = click.get_current_context().ensure_object(Options)  # Ignore the current context; login creates one.
    if coordinator_dir is not None and is_given("token"):
        raise click.UsageError("--token cannot be combined with --coordinator-identity, which needs no token")
    if ssh and (is_given("token") or coordinator_dir is not None):
        raise click.UsageError("--ssh cannot be combined with --token or --coordinator-identity")
    if access != SshAccess() and not ssh:
        raise click.UsageError("--ssh-user, --ssh-option and --ssh-target require --ssh")
    context = Context(
        name=check_name(_choose_name(context_name, options)),
        coordinators=options.coordinators,
        join_addresses=parse_join_addresses(join_addresses),
        namespace=options.namespace,
    )
    file = ContextFile()
    previous_context = file.load().current
    if ssh:
        created = _sign_in_over_ssh(file, context, name or "", access)
    else:
        created = _sign_in_with_token(file, context, name or "", token, coordinator_dir)
    document = {"clusterId": created.cluster_id, "person": created.person, "context": created.name}
    show_result(
        options, f"signed in to cluster {created.cluster_id} as {created.person} (context {created.name})", document
    )
    _warn_if_shadowed(options)
    if previous_context and previous_context != created.name:
        click.echo(
            f"switched to context {created.name}; run `cloudless context use {previous_context}` to switch back",
            err=True,
        )


def _sign_in_with_token(
    file: ContextFile, context: Context, name: str, token: str | None, coordinator_dir: Path | None
) -> Context:
    from cloudless.client.identity.login import create_admin_token, get_local_user_name, sign_in

    person = name or get_local_user_name()
    if coordinator_dir is not None:
        token = create_admin_token(context, coordinator_dir, person)
    if token == "-":  # Only on request, because a script may use standard input for its own data.
        token = sys.stdin.readline().strip()
    return sign_in(file, context, token or _prompt_for_token(), person, named=bool(name))


def _sign_in_over_ssh(file: ContextFile, requested: Context, name: str, access: SshAccess) -> Context:
    from dataclasses import replace

    from cloudless.cli.machines.ssh_login import sign_in_over_ssh

    config, options = file.load(), given_options()
    is_named = is_given("context_name") or (options.coordinators_given and not options.context)
    saved = config.contexts.get(requested.name if is_named else options.context or config.current)
    if saved is None and not options.coordinators_given:
        raise click.UsageError("there is no saved context to renew; name a coordinator with -c HOST")
    context = saved or requested
    if options.coordinators_given:
        context = replace(context, coordinators=requested.coordinators, join_addresses=())
    context = replace(
        context,
        join_addresses=requested.join_addresses or context.join_addresses,
        namespace=options.namespace_option or context.namespace,
    )
    return sign_in_over_ssh(file, context, name, access)


def _choose_name(as_name: str, options: Options) -> str:
    """Choose a name for the CLI context that `login` creates. --context is a synonym for --as."""
    if not is_given("context"):
        return as_name
    if is_given("context_name") and as_name != options.context:
        raise click.UsageError(f"--as is {as_name}, but --context is {options.context}; specify only one of them")
    return options.context


def _prompt_for_token() -> str:
    """Prompt the user for the join token on the terminal.

    Without a terminal, for example in a pipeline over SSH, read the token from standard input.
    """
    from cloudless.cli.output.terminal import has_terminal

    if has_terminal():
        token: str = click.prompt("token", hide_input=True, err=True)
        return token
    line = sys.stdin.readline().strip()
    if not line:
        raise click.UsageError(
            "cannot prompt for the token without a terminal; pass it with --token or on standard input"
        )
    return line


def _warn_if_shadowed(options: Options) -> None:
    if options.ci_credential is not None:
        warn(f"{CREDENTIAL_VARIABLE} is set, so commands use that CI credential instead of the current context")


@click.command(cls=Command)
@click.argument("context_name", type=CONTEXT, required=False, metavar="[CONTEXT]")
def logout(context_name: str | None) -> None:
    """Remove CONTEXT (default: the current context) and its private key from this machine.

    The identity stays valid. To revoke it, run `cloudless identity revoke person NAME`.
    """
    from cloudless.cli.output.formats import show_done
    from cloudless.client.identity.contexts import ContextFile

    file = ContextFile()
    name = context_name or _get_selected_context(file.load())
    file.remove(name)
    show_done(given_options(), "context", name, "forgotten")


@click.command(cls=Command)
@no_names
def whoami() -> None:
    """Show your identity in the cluster and your permissions."""
    from cloudless.cli.output.formats import show_fields, show_plain
    from cloudless.cli.output.identity_views import format_remaining
    from cloudless.cli.output.serialization import format_enum, to_plain
    from cloudless.client.operations.identity.identities import get_own_identity
    from cloudless.rpc.v1.objects_pb2 import Role

    options = current()
    with options.client() as client:
        response = get_own_identity(client)
    if options.output in ("json", "yaml"):
        return show_plain(options, to_plain(response))
    role = format_enum(Role.DESCRIPTOR, response.role).lower()
    expires_at_ms = response.credential_expires_at_ms
    show_fields(
        options,
        [
            ("name", response.name or "you are anonymous because the cluster runs without TLS"),
            *([("kind", "CI credential"), ("expires in", format_remaining(expires_at_ms))] if expires_at_ms else []),
            ("role", role),
            ("access ends in", format_remaining(response.access_ends_at_ms) if response.access_ends_at_ms else ""),
            ("bound to", ", ".join(response.namespaces)),
            ("cluster", response.header.cluster_id),
            ("coordinator", response.header.coordinator_id),
        ],
    )


@click.group(cls=LazyGroup)
def context() -> None:
    """Manage contexts (saved cluster logins). A context stores the addresses and your identity for one cluster."""


@context.command("list", cls=Command)
def list_contexts() -> None:
    """List the contexts (saved cluster logins) on this machine. The current context is marked with `*`."""
    from cloudless.cli.output.formats import Column, Listing, show_list
    from cloudless.client.identity.contexts import ContextFile
    from cloudless.client.identity.coordinator_cache import list_known_addresses

    config, options = ContextFile().load(), click.get_current_context().ensure_object(Options)

    def plain(entry: Context) -> dict[str, object]:
        return {
            "name": entry.name,
            "current": entry.name == config.current,
            "person": entry.person,
            "clusterId": entry.cluster_id,
            "namespace": entry.namespace,
            "coordinators": list(entry.coordinators),
            "joinAddresses": list(entry.join_addresses),
        }

    listing: Listing[Context] = Listing(
        kind="context",
        name=lambda c: c.name,
        plain=plain,
        columns=[
            Column("", lambda c: "*" if c.name == config.current else " "),
            Column("NAME", lambda c: c.name),
            Column("PERSON", lambda c: c.person or "-"),
            Column("CLUSTER", lambda c: c.cluster_id or "-"),
            Column("NAMESPACE", lambda c: c.namespace or "-"),
            Column("COORDINATORS", lambda c: ",".join(list_known_addresses(ContextFile(), c))),
        ],
    )
    show_list(options, listing, [config.contexts[name] for name in sorted(config.contexts)], empty="no contexts")


@context.command("use", cls=Command)
@click.argument("name", type=CONTEXT)
@rejects_namespace(
    "to set a context's namespace, run `cloudless login -n NAME`. To override it temporarily, set CLOUDLESS_NAMESPACE."
)
def use(name: str) -> None:
    """Make NAME the current context."""
    from cloudless.cli.output.formats import show_done
    from cloudless.client.identity.contexts import ContextFile

    file = ContextFile()
    file.save(file.load().use(name))
    show_done(given_options(), "context", name, "is now the current context")
    _warn_if_shadowed(given_options())


@context.command("delete", cls=Command)
@click.argument("name", type=CONTEXT)
@accepts_yes
def delete(name: str) -> None:
    """Remove context NAME and its private key from this machine. This is the same as `logout`."""
    from cloudless.cli.output.formats import show_done
    from cloudless.client.identity.contexts import ContextFile

    ContextFile().remove(name)
    show_done(given_options(), "context", name, "forgotten")


def _get_selected_context(config: ContextConfig) -> str:
    options = given_options()
    if is_given("coordinator") and not options.context:
        recognized = options.find_context()
        if recognized is None:
            raise click.UsageError(
                "no saved context matches the cluster that --coordinator specifies; run `cloudless context list` to "
                "see your contexts"
            )
        return recognized.name
    name = options.context or config.current
    if not name:
        raise click.UsageError("there is no current context; specify a context name")
    return name
