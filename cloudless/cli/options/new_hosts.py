"""The arguments and options that `cluster create` and `node add` share."""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import click

from cloudless.cli.options import confirmation
from cloudless.cli.options.volume_backups import select_time_ms


def _parse_time(context: click.Context, option: click.Parameter, text: str | None) -> int:
    """Return the last millisecond of a second, so that the printed time selects the same backups again."""
    return 0 if text is None or context.resilient_parsing else select_time_ms(text, int(time.time()) * 1000 + 999)


_PARAMETERS: tuple[Callable[[Any], Any], ...] = (
    click.argument("hosts", nargs=-1, required=True, metavar="[USER@]HOST…"),
    click.option("--dry-run", is_flag=True, help="Only show the plan, with its firewall and package commands."),
    click.option("--restore", metavar="TARGET", help="Recover a lost cluster from the URL of its backup target."),
    click.option(
        "--key-file",
        type=click.Path(dir_okay=False, path_type=Path),
        help="With --restore, the file that contains the recovery key. Default: prompt for the key.",
    ),
    click.option(
        "--at",
        "at_ms",
        metavar="TIME",
        callback=_parse_time,
        help="With --restore, use the state and the volume backups up to this time (UTC) or age, such as "
        "'2026-03-01 14:30' or 2d. Default: the newest.",
    ),
    click.option(
        "--drill",
        is_flag=True,
        help="With --restore, practice the recovery: tasks get no outbound access, and your context stays selected.",
    ),
    click.option(
        "--encryption",
        type=click.Choice(["on", "off"]),
        callback=lambda context, option, value: value or "",
        help="Turn the cluster's WireGuard encryption on or off. Default: on for a new cluster or a second node, and "
        "otherwise unchanged.",
    ),
    click.option("--name", default="", metavar="ID", help="Node ID of a single host. Default: the host name."),
    click.option(
        "--set",
        "settings",
        multiple=True,
        metavar="NAME=VALUE",
        help="Override a setting (see docs/reference/settings.md). The CLOUDLESS_ prefix is optional.",
    ),
)


@dataclass(frozen=True, slots=True, kw_only=True)
class NewHostArguments:
    """The values of `new_host_options`. Raises UsageError if the options of a recovery are incomplete."""

    hosts: tuple[str, ...]
    dry_run: bool
    restore: str | None
    key_file: Path | None
    at_ms: int
    drill: bool
    encryption: str
    name: str
    settings: tuple[str, ...]

    def __post_init__(self) -> None:
        if self.drill and not self.restore:
            raise click.UsageError("--drill requires --restore")
        if (self.restore is not None or self.key_file or self.at_ms) and not self.restore:
            raise click.UsageError("to recover a cluster, specify --restore TARGET")
        if self.restore and not self.key_file and not confirmation.is_interactive():
            raise click.UsageError("--restore needs the recovery key; pass --key-file FILE, or enter it in a terminal")


def new_host_options(command: Callable[..., None]) -> Callable[..., None]:
    for parameter in reversed(_PARAMETERS):
        command = parameter(command)
    return command
