"""The `credential` commands, which manage the credentials for CI pipelines."""

from __future__ import annotations

import time

import click

from cloudless.cli.lazy_commands import LazyGroup
from cloudless.cli.options.access_scope import confirm_cloned_data, share_data_option, warn_about_unknown_projects
from cloudless.cli.options.confirmation import accepts_yes
from cloudless.cli.options.durations import Duration
from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.name_completion import NAMESPACE
from cloudless.cli.options.unsupported_options import cluster_wide, ignores_namespace, no_names
from cloudless.client.environment import CREDENTIAL_VARIABLE


@click.group(cls=LazyGroup)
def credential() -> None:
    """Manage credentials for CI pipelines. A runner needs only the variable CLOUDLESS_CREDENTIAL."""


@credential.command("create", cls=Command)
@click.argument("name")
@click.option(
    "--bind",
    "--namespace",
    "-n",
    "namespaces",
    type=NAMESPACE,
    multiple=True,
    metavar="NAMESPACE",
    help="Namespace that the credential can access. Can be repeated. A Compose project's namespace is "
    "the project name.",
)
@click.option(
    "--previews", type=NAMESPACE, metavar="PROJECT", help="Grant access only to the previews of this project."
)
@click.option(
    "--max-previews",
    type=click.IntRange(1, 1000),
    metavar="N",
    help="With --previews, the number of previews that the credential can have at a time. Default: 5.",
)
@click.option(
    "--role",
    type=click.Choice(("viewer", "operator")),
    default="operator",
    show_default=True,
    help="Role that the credential grants.",
)
@click.option(
    "--ttl",
    type=Duration(),
    default="90d",
    show_default=True,
    metavar="DURATION",
    help="Lifetime of the credential, up to 365d.",
)
@click.option(
    "--address",
    "addresses",
    multiple=True,
    metavar="HOST:PORT",
    help="API address at which runners reach a coordinator. Can be repeated. Default: the addresses that you use and "
    "the addresses of all coordinators.",
)
@click.option(
    "--join-address",
    "join_addresses",
    multiple=True,
    metavar="HOST:PORT",
    help="Enrollment address at which runners reach a coordinator. Can be repeated. Default: port 8070 on each "
    "coordinator's host.",
)
@share_data_option
@no_names
def create(
    name: str,
    namespaces: tuple[str, ...],
    previews: str | None,
    max_previews: int | None,
    role: str,
    ttl: int,
    addresses: tuple[str, ...],
    join_addresses: tuple[str, ...],
    share_data: bool,
) -> None:
    """Create and print a CI credential. It cannot be shown again, because the cluster never receives its secret.

    Store the printed line in your CI system as the secret variable CLOUDLESS_CREDENTIAL. The credential cannot delete
    or disable backups, or purge volumes.
    """
    from cloudless.cli.options.addresses import parse_api_addresses, parse_join_addresses
    from cloudless.cli.output.formats import show_plain
    from cloudless.client.operations.identity.ci_credentials import choose_runner_addresses, create_credential
    from cloudless.core.model.preview import build_preview_namespace

    options = current()
    if options.namespace_option:  # `-n` has the same effect before and after the subcommand
        namespaces = (options.namespace_option, *namespaces)
    if namespaces and (previews or max_previews):
        raise click.UsageError("--previews and --max-previews cannot be combined with --bind; create two credentials")
    if previews:
        namespaces, max_previews = (build_preview_namespace(previews),), max_previews or 5
    if not namespaces:
        raise click.UsageError("a CI credential must be bound to at least one namespace; add --bind NAMESPACE")
    if ttl <= 0:
        raise click.BadParameter("must be at least 1s", param_hint="--ttl")
    coordinators, join_addresses = parse_api_addresses(addresses), parse_join_addresses(join_addresses)
    if not coordinators and not join_addresses and (context := options.find_context()) is not None:
        join_addresses = context.join_addresses
    with options.client() as client:
        warn_about_unknown_projects(client, namespaces)
        confirm_cloned_data(client, role, () if previews else namespaces, share_data=share_data)
        coordinators = coordinators or choose_runner_addresses(client, options.coordinators)
        created = create_credential(
            client,
            name,
            namespaces,
            coordinators,
            role=role,
            ttl_s=ttl,
            previews_max=max_previews or 0,
            join_addresses=join_addresses,
        )
    if options.output in ("json", "yaml"):
        document = {"name": name, "credential": created.value, "expiresAtMs": created.expires_at_ms}
        return show_plain(options, {**document, "coordinators": list(coordinators)})
    click.echo(created.value)
    expiry = time.strftime("%Y-%m-%d at %H:%M UTC", time.gmtime(created.expires_at_ms // 1000))
    click.echo(f"Store this line in your CI system as {CREDENTIAL_VARIABLE}. It cannot be shown again.", err=True)
    click.echo(f"The credential expires on {expiry}. Runners connect to {', '.join(coordinators)}.", err=True)


@credential.command("list", cls=Command)
@ignores_namespace("CI credentials are cluster-wide and do not belong to a namespace.")
def list_command() -> None:
    """List CI credentials with their state and last use, without their secrets."""
    from cloudless.cli.output.formats import show_list
    from cloudless.cli.output.identity_views import CI_CREDENTIALS
    from cloudless.client.operations.identity.ci_credentials import list_credentials

    options = current()
    with options.client() as client:
        records = list_credentials(client, options.read())
    empty = "no CI credentials found; create one with `cloudless credential create NAME --bind NAMESPACE`"
    show_list(options, CI_CREDENTIALS, records, empty=empty)


@credential.command("revoke", cls=Command)
@click.argument("names", nargs=-1, required=True)
@click.option("--reason", default="", metavar="TEXT", help="Reason for the revocation. Failing CI jobs show this text.")
@accepts_yes
@cluster_wide
def revoke(names: tuple[str, ...], reason: str) -> None:
    """Revoke CI credentials immediately. Running jobs that use these credentials lose access too."""
    from cloudless.cli.interaction.batch_errors import defer_errors
    from cloudless.cli.output.formats import show_done
    from cloudless.client.identity.ci_session import read_credential
    from cloudless.client.operations.identity.ci_credentials import revoke_credential
    from cloudless.core.identity.ci_credential_format import SCHEME

    with current().client() as client, defer_errors() as attempt:
        for text in names:
            with attempt():
                # Accept the secret itself, so that an error message never repeats it.
                name = read_credential(text).name if f"{SCHEME}." in text else text.removeprefix("credential/")
                revoke_credential(client, name, reason)
                show_done(current(), "credential", name, "revoked")
