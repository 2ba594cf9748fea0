"""Shared code for confirmation prompts and the `--yes` option.

Commands that never prompt also accept `--yes`, so that scripts can pass it to every command.
"""

from __future__ import annotations

import sys
from typing import Any

import click

from cloudless.cli.options.global_options import current
from cloudless.errors import UserError

yes_option = click.option("--yes", "-y", is_flag=True, help="Do not ask for confirmation.")


def accepts_yes(command: Any) -> Any:
    """Make a command accept and ignore `--yes`. The option is hidden from the help."""
    return click.option("--yes", "-y", is_flag=True, expose_value=False, hidden=True)(command)


def is_interactive() -> bool:
    """Return whether stdin is a terminal, which means that a user can respond to prompts."""
    return sys.stdin.isatty()


def confirm_plan(question: str, *, yes: bool) -> None:
    """Ask once, unless `yes` is set. Raises Abort if the user declines, and UserError if there is no terminal."""
    if yes:
        return
    if not is_interactive():
        raise UserError("nothing was changed, because there is no terminal to confirm the plan", hint="add --yes")
    click.confirm(question, abort=True, err=True)


def describe_cluster() -> str:
    """Return a label that identifies the cluster in a confirmation prompt. The label contains the context name, if any,
    and a coordinator address.
    """
    options = current()
    context, address = options.find_context(), options.addresses()[0]
    return f"{context.name} ({address})" if context is not None else address
