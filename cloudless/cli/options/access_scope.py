"""The options and checks that the commands which grant a role have in common."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

import click

from cloudless.cli.options.confirmation import confirm_plan
from cloudless.cli.options.durations import Duration
from cloudless.errors import CloudlessError

if TYPE_CHECKING:
    from cloudless.client.transport.sync_client import Client

all_namespaces_option = click.option(
    "--all-namespaces", is_flag=True, help="Give a viewer or operator access to all namespaces."
)
share_data_option = click.option(
    "--share-data",
    is_flag=True,
    help="Confirm that an operator may read the volumes that were cloned from projects outside --bind.",
)


def _parse_access_duration(ctx: click.Context, param: click.Parameter, text: str | None) -> int | None:
    """Return the seconds, 0 for `never`, or None if the option is missing."""
    if text is None:
        return None
    if text == "never":
        return 0
    seconds = Duration().convert(text, param, ctx)
    if seconds <= 0:
        raise click.BadParameter("must be at least 1s, or `never`")
    return seconds


expires_option = click.option(
    "--expires",
    "access_s",
    metavar="DURATION",
    callback=_parse_access_duration,
    help="End the access of a viewer or operator after this time from now, such as 30d, or `never`. By default, an "
    "existing user keeps the current end, and a new user has none.",
)


def require_scope(role: str | None, namespaces: Sequence[str], *, all_namespaces: bool) -> None:
    if all_namespaces and (namespaces or not role):
        raise click.UsageError("--all-namespaces requires --role and cannot be combined with --bind")
    if role in ("viewer", "operator") and not namespaces and not all_namespaces:
        raise click.UsageError(f"specify where the role {role} applies, with --bind NAMESPACE or --all-namespaces")


def warn_about_unknown_projects(client: Client, namespaces: Sequence[str]) -> None:
    """This is only a warning, because access is often granted before a project's first deployment."""
    import difflib

    from cloudless.client.operations.namespaces import list_namespaces
    from cloudless.client.progress import warn

    names = [name for name in dict.fromkeys(namespaces) if not name.endswith("*")]
    if not names:
        return
    try:
        existing = [namespace.settings.name for namespace in list_namespaces(client)]
    except CloudlessError:  # The request that grants the role reports the error.
        return
    for name in names:
        if name not in existing:
            matches = difflib.get_close_matches(name, existing, n=1)
            advice = f"did you mean {matches[0]}?" if matches else "check the name, unless you deploy it later"
            warn(f"no project named {name} is deployed; {advice}")


def confirm_cloned_data(client: Client, role: str | None, namespaces: Sequence[str], *, share_data: bool) -> None:
    """Ask before an operator gets the data of another project through its clone. A viewer cannot read volumes."""
    from cloudless.client.operations.backups.volumes.clones import describe_foreign_clones

    if role == "operator" and (clones := describe_foreign_clones(client, namespaces)):
        question = (
            f"An operator can read all data in {', '.join(clones)}, including any database password. Share this data?"
        )
        confirm_plan(question, yes=share_data, option="--share-data")
