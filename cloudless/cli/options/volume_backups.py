"""Options and argument parsers that the `backup` commands share."""

from __future__ import annotations

import json
import re
import time
from contextlib import suppress
from datetime import UTC
from pathlib import Path
from typing import Any

import click

from cloudless.core.text.backup_labels import to_microseconds
from cloudless.core.text.moments import parse_moment

_PIPE = re.compile(r"(?<!\|)\|(?!\|)")

save_key_option = click.option(
    "--save-key",
    type=click.Path(path_type=Path, dir_okay=False),
    metavar="FILE",
    help="Write the recovery key to this new file instead of printing it.",
)


def wait_options(command: Any) -> Any:
    command = click.option(
        "--wait-timeout", default=86400.0, show_default=True, metavar="SECONDS", help="Maximum time to wait."
    )(command)
    return click.option("--wait", is_flag=True, help="Wait for the result, and show the progress.")(command)


def parse_command(_: click.Context, option: click.Parameter, text: str | None) -> dict[str, list[str]] | None:
    """Parse a command as in a Dockerfile: a JSON array runs directly, and any other text runs in a shell."""
    if text is None:
        return None
    with suppress(ValueError):
        if isinstance(args := json.loads(text), list) and all(isinstance(arg, str) for arg in args):
            return {"args": args}
    if option.name == "dump_command" and _PIPE.search(text) and "pipefail" not in text:
        click.echo("warning: a pipeline can hide a failed dump; remove the pipe, or use `set -o pipefail`", err=True)
    return {"args": ["sh", "-c", text] if text.strip() else []}


def parse_at_ms(text: str | None) -> int:
    """Return the time that --at selects, or 0 without that option."""
    return 0 if text is None else parse_time_ms(text, time.time_ns() // 1_000_000)


def parse_time_ms(text: str, now_ms: int) -> int:
    """Return the last millisecond that `parse_time_us` includes completely."""
    return max(1, (parse_time_us(text, now_ms) + 1) // 1000 - 1)


def parse_time_us(text: str, now_ms: int) -> int:
    """Parse a duration before now, or an ISO 8601 time that defaults to UTC, and return its last microsecond.

    A time without a fraction means the end of the given day, minute or second, so the time that `backup list` prints
    for a backup selects that backup.
    """
    with suppress(ValueError, OverflowError):
        if re.fullmatch(r"(\d+[smhd])+", text):
            units_s = {"s": 1, "m": 60, "h": 3600, "d": 86400}
            age_s = sum(int(number) * units_s[unit] for number, unit in re.findall(r"(\d+)(\D)", text))
            return max(1, now_ms - 1000 * age_s) * 1000 + 999
        moment, length_s = parse_moment(text)
        start_us = to_microseconds(moment.replace(tzinfo=moment.tzinfo or UTC))
        return max(1999, start_us + max(0, length_s * 1_000_000 - 1))
    raise click.BadParameter(
        "expected a time such as 2026-03-01, '2026-03-01 14:30' or 2026-03-01T14:30+01:00, or an age such as 2h or 3d",
        param_hint="--at",
    )
