"""Shared code for confirmation prompts and the `--yes` option.

Commands that never prompt also accept `--yes`, so that scripts can pass it to every command.
"""

from __future__ import annotations

import sys
from collections.abc import Sequence
from typing import Any

import click

from cloudless.cli.options.global_options import current

yes_option = click.option("--yes", "-y", is_flag=True, help="Confirm the requested action without a prompt.")


def accepts_yes(command: Any) -> Any:
    """Make a command accept and ignore `--yes`. The option is hidden from the help."""
    return click.option("--yes", "-y", is_flag=True, expose_value=False, hidden=True)(command)


def is_interactive() -> bool:
    """Return whether stdin is a terminal, which means that a user can respond to prompts."""
    return sys.stdin.isatty()


def confirm_plan(question: str, *, yes: bool, option: str = "--yes") -> None:
    """Ask once, unless the user has passed `option`, whose value is `yes`.

    Raises Abort if the user declines, and Conflict if there is no terminal.
    """
    from cloudless.core.confirmation import build_unconfirmed_error  # `--help` must not load the package `core`.

    if yes:
        return
    if not is_interactive():
        raise build_unconfirmed_error(f"stopped, because there is no terminal to ask: {question}", f"add {option}")
    click.confirm(question, abort=True, err=True)


def offer(question: str, *, default: bool | None = False) -> bool:
    """Offer an optional step, without which the command is still safe. Without a terminal, it is declined."""
    return is_interactive() and click.confirm(question, default=default, err=True)


def choose(question: str, answers: Sequence[str]) -> str:
    """Ask for one of several answers, without a default. Call this only in a terminal."""
    click.echo(question, err=True)
    for number, answer in enumerate(answers, 1):
        click.echo(f"  {number}) {answer}", err=True)
    chosen: int = click.prompt("Number", type=click.IntRange(1, len(answers)), err=True)
    return answers[chosen - 1]


def describe_cluster() -> str:
    """Return a label that identifies the cluster in a confirmation prompt. The label contains the context name, if any,
    and a coordinator address.
    """
    options = current()
    context, address = options.find_context(), options.addresses()[0]
    return f"{context.name} ({address})" if context is not None else address
