"""The option that chooses between the project's and the cluster's value of a secret."""

from __future__ import annotations

import click

from cloudless.cli.commands.compose.options import get_project_selection


def _store(ctx: click.Context, parameter: click.Parameter, value: bool | None) -> None:
    get_project_selection().update_secrets = value


secrets_option = click.option(
    "--update-secrets/--keep-secrets",
    default=None,
    expose_value=False,
    callback=_store,
    help="Replace or keep the secrets that have a different value in the cluster. Default: ask, or fail "
    "without a terminal.",
)
