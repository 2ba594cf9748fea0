"""The `--accept` option of the commands that change workloads without a Compose file."""

from __future__ import annotations

import click


def _parse_kinds(context: click.Context, parameter: click.Parameter, names: tuple[str, ...]) -> tuple[str, ...]:
    from cloudless.core.compose.safeguards.risk import RiskKind  # `--help` does not load the core.

    choice = click.Choice([kind.value for kind in RiskKind])
    return tuple(choice.convert(name, parameter, context) for name in names)


accept_option = click.option(
    "--accept",
    multiple=True,
    metavar="KIND",
    callback=_parse_kinds,
    help="Accept one kind of risky change, such as database-version. Can be repeated.",
)
