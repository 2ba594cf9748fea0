"""The options that select one backup of a volume."""

from __future__ import annotations

from typing import Any

import click

from cloudless.cli.options.volume_backups import select_time_ms


def selection_options(command: Any) -> Any:
    command = click.option("--id", metavar="ID", help="Use the backup with this ID from `backup list`.")(command)
    return click.option(
        "--at",
        metavar="TIME",
        help="Use the newest backup up to TIME, such as '2026-03-01 14:30' (UTC), or 2h for two hours ago. "
        "The whole minute or day that you name is included. "
        "A restore of PostgreSQL also replays its archived log up to TIME.",
    )(command)


def parse_selection(at: str | None, backup_id: str | None) -> dict[str, Any]:
    """Return the request fields for --at and --id."""
    from cloudless.cli.output.object_views import now_ms

    return {"id": parse_backup_id(at, backup_id), "at_ms": select_time_ms(at, now_ms()) if at else 0}


def parse_backup_id(at: str | None, backup_id: str | None) -> str:
    """Validate --at and --id, and return the ID or ""."""
    if at == "" or backup_id in ("", "backup/"):
        raise click.UsageError("--at and --id must not be empty")
    if at and backup_id:
        raise click.UsageError("--at cannot be combined with --id")
    return (backup_id or "").removeprefix("backup/")
