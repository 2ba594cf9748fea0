"""The `--wait-timeout` option of commands that have a `--wait` flag."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, TypeVar

import click

_Command = TypeVar("_Command", bound=Callable[..., Any])


def wait_timeout_option(default_s: float) -> Callable[[_Command], _Command]:
    return click.option(
        "--wait-timeout",
        default=default_s,
        show_default=True,
        metavar="SECONDS",
        help="Maximum time to wait with --wait.",
    )
