"""The `console account` commands, which list and delete the accounts that use single sign-on."""

from __future__ import annotations

import click

from cloudless.cli.lazy_commands import LazyGroup
from cloudless.cli.options.confirmation import accepts_yes
from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.unsupported_options import cluster_wide, ignores_namespace


@click.group(cls=LazyGroup)
def account() -> None:
    """List and delete the accounts that use single sign-on."""


@account.command("list", cls=Command)
@ignores_namespace("accounts are cluster-wide and do not belong to a namespace.")
def list_command() -> None:
    """List OIDC accounts, including the accounts that are waiting for a role."""
    from cloudless.cli.output.formats import show_list
    from cloudless.cli.output.sign_in_views import ACCOUNTS
    from cloudless.client.operations.identity.sign_in import list_accounts

    options = current()
    with options.client() as client:
        accounts = list_accounts(client, options.read())
    show_list(options, ACCOUNTS, accounts, empty="no accounts found; an account is listed after its first sign-in")


@account.command("delete", cls=Command)
@click.argument("ids", nargs=-1, required=True)
@accepts_yes
@cluster_wide
def delete(ids: tuple[str, ...]) -> None:
    """Delete OIDC accounts and their sessions. An account has no role if it signs in again."""
    from cloudless.cli.interaction.batch_errors import defer_errors
    from cloudless.cli.output.formats import show_done
    from cloudless.client.operations.identity.sign_in import delete_account

    with current().client() as client, defer_errors() as attempt:
        for account_id in (text.removeprefix("account/") for text in ids):
            with attempt():
                delete_account(client, account_id)
                show_done(current(), "account", account_id, "deleted")
