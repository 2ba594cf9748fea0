"""The `user` commands, which combine the token, identity and role operations for people."""

from __future__ import annotations

import shlex

import click

from cloudless.cli.commands.console.grant import grant
from cloudless.cli.lazy_commands import LazyGroup
from cloudless.cli.options import confirmation
from cloudless.cli.options.access_scope import (
    all_namespaces_option,
    confirm_cloned_data,
    expires_option,
    require_scope,
    share_data_option,
    warn_about_unknown_projects,
)
from cloudless.cli.options.confirmation import yes_option
from cloudless.cli.options.durations import Duration, format_duration
from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.name_completion import NAMESPACE
from cloudless.cli.options.unsupported_options import cluster_wide, ignores_namespace, no_names, rejects_namespace


@click.group(cls=LazyGroup)
def user() -> None:
    """Manage the people who can access the cluster. For a CI pipeline, use `cloudless credential` instead."""


@user.command(cls=Command)
@click.argument("name")
@click.option(
    "--role",
    type=click.Choice(("viewer", "operator", "admin")),
    help="A viewer can read, an operator can also deploy, and an admin can also manage servers and users. "
    "Default: viewer.",
)
@click.option(
    "--bind",
    "namespaces",
    type=NAMESPACE,
    multiple=True,
    metavar="NAMESPACE",
    help="Restrict a viewer or operator to this project's namespace. Can be repeated.",
)
@all_namespaces_option
@share_data_option
@expires_option
@click.option("--ttl", type=Duration(), default="24h", show_default=True, metavar="DURATION", help="Time to accept.")
@click.option(
    "--replace",
    is_flag=True,
    help="Move an existing user to a new machine. The role and the namespaces default to the current ones.",
)
@confirmation.accepts_yes
@no_names
@rejects_namespace("use --bind NAMESPACE to restrict a user to a namespace.")
def invite(
    name: str,
    role: str | None,
    namespaces: tuple[str, ...],
    all_namespaces: bool,
    share_data: bool,
    access_s: int | None,
    ttl: int,
    replace: bool,
) -> None:
    """Print a one-time token with which NAME signs in.

    The roles viewer and operator require either --bind or --all-namespaces.

    The token replaces any earlier invitation for NAME. For a user who needs only a browser, use `cloudless console
    link` instead.
    """
    from cloudless.cli.commands.token import build_join_command
    from cloudless.cli.output.formats import show_result
    from cloudless.cli.output.object_views import now_ms
    from cloudless.client.operations.identity.users import invite_user, plan_invitation

    if ttl <= 0:
        raise click.BadParameter("must be at least 1s", param_hint="--ttl")
    if all_namespaces and namespaces:
        raise click.UsageError("--all-namespaces cannot be combined with --bind")
    options = current()
    with options.client() as client:
        invitation = plan_invitation(client, name, role, namespaces, all_namespaces=all_namespaces, replace_key=replace)
        role, namespaces = invitation.role, invitation.namespaces
        if not invitation.keeps_permissions:
            require_scope(role, namespaces, all_namespaces=all_namespaces)
            warn_about_unknown_projects(client, namespaces)
            confirm_cloned_data(client, role, namespaces, share_data=share_data)
        created = invite_user(client, invitation, ttl, access_s)
        command = build_join_command(client, options, role, (name,), "-")
    document = {"name": name, "role": role, "namespaces": list(namespaces), "token": created.token, "command": command}
    show_result(options, created.token, document)
    click.echo(f"Invited {name} as {role} for {', '.join(namespaces) or 'all namespaces'}.", err=True)
    if access_s is None and created.access_ends_at_ms:
        access_s = max(1, (created.access_ends_at_ms - now_ms()) // 1000)
    end = f"ends in {format_duration(access_s)}" if access_s else "has no end"
    click.echo(f"The access that this invitation grants {end}.", err=True)
    click.echo(
        f"Next: send {name} the token privately. It is valid for {format_duration(min(ttl, access_s or ttl))}.",
        err=True,
    )
    click.echo(f"To sign in, {name} runs `{command}` and enters the token.", err=True)
    if replace:
        scope = [word for namespace in namespaces for word in ("--bind", namespace)]
        if not scope and role != "admin":
            scope = ["--all-namespaces"]
        expiry = ["--expires", format_duration(access_s)] if access_s else []
        permissions = shlex.join(["--role", role, *scope, *expiry])
        click.echo(
            f"Until then, a machine on which {name} is signed in keeps its current access. To revoke it now, run "
            f"`cloudless user remove {name}`, and then `cloudless user invite {name} {permissions}`.",
            err=True,
        )


@user.command("list", cls=Command)
@click.option("--all", "-a", "everything", is_flag=True, help="Include removed users.")
@ignores_namespace("users are cluster-wide and do not belong to a namespace.")
def list_command(everything: bool) -> None:
    """List users and open invitations."""
    from cloudless.cli.output.formats import show_list
    from cloudless.cli.output.identity_views import USERS
    from cloudless.client.operations.identity.users import REMOVED, list_users

    options = current()
    with options.client() as client:
        users = [entry for entry in list_users(client, options.read()) if everything or entry.state != REMOVED]
    show_list(options, USERS, users, empty="no users found; add one with `cloudless user invite NAME --bind PROJECT`")


user.add_command(grant)


@user.command(cls=Command)
@click.argument("names", nargs=-1, required=True)
@click.option("--reason", default="", metavar="TEXT", help="Reason, which the removed user can see.")
@click.option("--dry-run", is_flag=True, help="Show what would be revoked without revoking it.")
@yes_option
@cluster_wide
def remove(names: tuple[str, ...], reason: str, dry_run: bool, yes: bool) -> None:
    """Revoke the access and the open invitations of users immediately.

    Their console sessions and the tokens that they created stop working. CI credentials that they created stay valid.
    """
    from cloudless.cli.output.formats import show_done
    from cloudless.cli.output.identity_views import describe_user_removal
    from cloudless.client.operations.identity.ci_credentials import warn_about_credentials_of
    from cloudless.client.operations.identity.identities import get_own_identity
    from cloudless.client.operations.identity.users import get_users, remove_user
    from cloudless.client.progress import warn

    with current().client() as client:
        users = get_users(client, [name.removeprefix("user/") for name in names])
        for entry in users:
            click.echo(describe_user_removal(entry), err=True)
        if get_own_identity(client).name in {entry.name for entry in users}:
            warn("this removes your own user, so this machine loses its access")
        warn_about_credentials_of(client, [entry.name for entry in users])
        question = f"Remove {', '.join(entry.name for entry in users)} from cluster {confirmation.describe_cluster()}?"
        confirmation.confirm_plan(question, yes=yes or dry_run)
        for entry in users:
            if not dry_run:
                remove_user(client, entry, reason)
            show_done(current(), "user", entry.name, "would be removed" if dry_run else "removed")
