"""The options of commands that wait for their result, so that exit code 0 means that the operation has succeeded."""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Any, TypeVar

import click
from click.core import ParameterSource

from cloudless.cli.options.confirmation import is_interactive

_Command = TypeVar("_Command", bound=Callable[..., Any])


def wait_options(default_timeout_s: float) -> Callable[[_Command], _Command]:
    """Add the parameters `wait`, which is true by default, and `wait_timeout`."""
    wait_option = click.option(
        "--wait/--no-wait", default=True, help="Wait for the result (the default), or only start the operation."
    )
    return lambda command: wait_option(wait_timeout_option(default_timeout_s)(command))


def wait_timeout_option(default_s: float) -> Callable[[_Command], _Command]:
    return click.option(
        "--wait-timeout",
        default=default_s,
        show_default=True,
        metavar="SECONDS",
        help="Maximum time to wait.",
        callback=_read_wait_timeout,
    )


def _read_wait_timeout(ctx: click.Context, parameter: click.Parameter, timeout_s: float) -> float:
    """Let the default timeout outlast a migration. Without a terminal, nobody could interrupt an unlimited wait."""
    from cloudless.client.operations.timeouts import DefaultTimeout

    if ctx.get_parameter_source(parameter.name or "") is not ParameterSource.DEFAULT:
        return timeout_s
    return DefaultTimeout(timeout_s, math.inf) if is_interactive() else DefaultTimeout(timeout_s)
