"""The `--verbose` option, which the progress printer and the command read from `Options.verbose`."""

from __future__ import annotations

import click

from cloudless.cli.options.client_options import Options


def _set_verbose(ctx: click.Context, _: click.Parameter, is_given: bool) -> None:
    if is_given:
        ctx.ensure_object(Options).verbose = True


verbose_option = click.option(
    "--verbose",
    is_flag=True,
    expose_value=False,
    callback=_set_verbose,
    help="Print all details, and a line for each change while the command waits.",
)
