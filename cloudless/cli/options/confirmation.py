"""Shared parts of confirmation prompts, and `--yes` for commands that do not ask: scripts may pass it everywhere."""

from __future__ import annotations

from typing import Any

import click

from cloudless.cli.options.global_options import current


def accepts_yes(command: Any) -> Any:
    """Let a command take `--yes`, which changes nothing."""
    return click.option("--yes", "-y", is_flag=True, expose_value=False, hidden=True)(command)


def describe_cluster() -> str:
    """Return the name of the current context, if there is one, and a coordinator's address, for use in a prompt."""
    options = current()
    context, address = options.find_context(), options.addresses()[0]
    return f"{context.name} ({address})" if context is not None else address
