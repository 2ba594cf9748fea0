"""Print objects in the selected output format: table, wide table, JSON, YAML or names.

A `Listing` defines the output for one kind of object and is shared by all commands that show such objects. If the
output is not a terminal, nothing is wrapped or colored, so that `grep` and `awk` see complete lines.
"""

from __future__ import annotations

import json
import os
import sys
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Generic, TypeVar

import click

from cloudless.cli.options.client_options import Options
from cloudless.cli.output.tables import draw_table
from cloudless.cli.output.terminal import echo_lines

T = TypeVar("T")

_STYLES = {
    "READY": "green",
    "IN_USE": "green",
    "RUNNING": "green",
    "ok": "green",
    "yes": "green",
    "leader": "bold green",
    "up": "green",
    "healthy": "green",
    "standby": "green",
    "ready": "green",
    "failing": "red",
    "faulty": "red",
    "offline": "red",
    "ailing": "yellow",
    "silent": "yellow",
    "dead": "red",
    "starting": "yellow",
    "catching-up": "yellow",
    "degraded": "yellow",
    "CORDONED": "yellow",
    "DRAINING": "yellow",
    "DRAINED": "yellow",
    "MAINTENANCE": "yellow",
    "PENDING": "yellow",
    "BACKOFF": "yellow",
    "RESTARTING": "red",
    "DEGRADED": "yellow",
    "STARTING": "yellow",
    "UNKNOWN": "magenta",
    "WARNING": "yellow",
    "learner": "yellow",
    "unavailable": "red",
    "OFFLINE": "red",
    "FAILED": "red",
    "FAILING": "red",
    "ERROR": "red",
    "down": "red",
    "LOST": "red",
    "RESTORING": "yellow",
    "RESTORE_FAILED": "red",
    "VERIFIED": "green",
    "CHECK_FAILED": "red",
    "DAMAGED": "red",
}


@dataclass(frozen=True, slots=True)
class Column(Generic[T]):
    """A table column with a heading and a function that formats each cell.

    If `wide` is true, the column is shown only with `-o wide`. An `optional` column is omitted if all cells have the
    `default` value. A `secondary` column is omitted if the terminal is too narrow for the table.
    """

    heading: str
    cell: Callable[[T], str]
    wide: bool = False
    optional: bool = False
    default: str = "-"
    secondary: bool = False


@dataclass(frozen=True, slots=True)
class Listing(Generic[T]):
    """The output definition for one kind of object.

    `kind` and `name` are used for `-o name`, `columns` for tables, and `plain` for JSON and YAML.
    """

    kind: str
    name: Callable[[T], str]
    columns: Sequence[Column[T]]
    plain: Callable[[T], Any]


def show_list(options: Options, listing: Listing[T], objects: Iterable[T], empty: str = "") -> None:
    """Print a list of objects in the selected output format.

    If a table would have no rows, the `empty` message is printed instead. It goes to stderr, because scripts parse
    stdout.
    """
    items = list(objects)
    if options.output == "name":
        if items:
            echo_lines("\n".join(f"{listing.kind}/{listing.name(item)}" for item in items))
    elif options.output in ("json", "yaml"):
        show_plain(options, [listing.plain(item) for item in items])
    elif not items:
        click.echo(empty or f"no {listing.kind}s", err=True)
    else:
        columns = [c for c in listing.columns if options.output == "wide" or not c.wide]
        columns = [c for c in columns if not c.optional or any(c.cell(item) != c.default for item in items)]
        rows = [[c.cell(item) for c in columns] for item in items]
        show_table(options, [c.heading for c in columns], rows, [c.heading for c in columns if c.secondary])


def show_done(options: Options, kind: str, name: str, done: str) -> None:
    """Print a confirmation that an object was changed, such as `workload/web deleted`.

    Depending on the output format, this prints `kind/name done`, only `kind/name`, or a separate JSON or YAML document.
    Results are not collected into a list, because objects are changed one at a time and a later failure would leave the
    list unterminated.
    """
    if options.output == "name":
        click.echo(f"{kind}/{name}")
    elif options.output == "json":
        click.echo(json.dumps({"kind": kind, "name": name, "done": done}, ensure_ascii=False))
    elif options.output == "yaml":
        click.echo("---")
        show_plain(options, {"kind": kind, "name": name, "done": done})
    elif kind in ("volume", "backup-policy"):
        from cloudless.core.text.folder_names import describe_volume_name

        click.echo(f"{kind}/{describe_volume_name(name)} {done}")
    else:
        click.echo(f"{kind}/{name} {done}")


def show_result(options: Options, text: str | Sequence[str], document: Mapping[str, Any]) -> None:
    """Print the result of a command in the selected output format. JSON and YAML output use `document`, and the other
    formats use `text`.
    """
    if options.output in ("json", "yaml"):
        show_plain(options, document)
    else:
        for line in [text] if isinstance(text, str) else text:
            click.echo(line)


def show_plain(options: Options, value: Any) -> None:
    """Print a JSON-compatible value as YAML if `-o yaml` is selected, or as JSON otherwise."""
    if options.output == "yaml":
        import yaml

        echo_lines(yaml.safe_dump(value, sort_keys=False, allow_unicode=True, width=120))
    else:
        echo_lines(json.dumps(value, indent=2, ensure_ascii=False))


def show_table(
    options: Options, headings: Sequence[str], rows: Sequence[Sequence[str]], secondary: Sequence[str] = ()
) -> None:
    """Print a borderless table with the given headings and rows."""
    terminal = sys.stdout.isatty()
    # `-o wide` never hides or wraps columns.
    width = _terminal_width() if terminal and options.output != "wide" else None
    styled = _style_statuses() if terminal and is_color_enabled(options) and _supports_colors() else None
    echo_lines("\n".join(draw_table(headings, rows, width, styled, secondary)))


def _terminal_width() -> int:
    import shutil

    return shutil.get_terminal_size().columns


def _supports_colors() -> bool:
    return os.environ.get("TERM", "").lower() not in ("dumb", "unknown") and os.environ.get("TTY_COMPATIBLE") != "0"


def _style_statuses() -> dict[str, str]:
    return {
        status: click.style(status, fg=style.removeprefix("bold "), bold=style.startswith("bold ") or None)
        for status, style in _STYLES.items()
    }


def show_fields(options: Options, fields: Iterable[tuple[str, str]]) -> None:
    """Print aligned `name  value` lines, omitting fields with an empty value."""
    shown = [(name, value) for name, value in fields if value]
    width = max((len(name) for name, _ in shown), default=0)
    for name, value in shown:
        first, *rest = value.splitlines()
        style = _STYLES.get(first)
        text = (
            click.style(first, fg=style)
            if style in ("green", "yellow", "red", "magenta") and is_color_enabled(options)
            else first
        )
        click.echo(f"{name:<{width}}  {text}")
        for line in rest:
            click.echo(f"{'':<{width}}  {line}")


def is_color_enabled(options: Options) -> bool:
    """Return whether colored output is enabled."""
    return options.color and "NO_COLOR" not in os.environ
