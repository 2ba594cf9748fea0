"""Print objects in the form asked for: table, wide table, JSON, YAML or names.

A `Listing` says once how a kind of object looks; every command that shows such objects uses it. Without a
terminal nothing is folded or coloured, so that `grep` and `awk` see whole lines.
"""

from __future__ import annotations

import json
import os
import sys
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Generic, TypeVar

import click

from cloudless.cli.options.values import Options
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
    "ailing": "yellow",
    "silent": "yellow",
    "dead": "red",
    "starting": "yellow",
    "catching-up": "yellow",
    "degraded": "yellow",
    "CORDONED": "yellow",
    "DRAINING": "yellow",
    "DRAINED": "yellow",
    "PENDING": "yellow",
    "BACKOFF": "yellow",
    "STARTING": "yellow",
    "UNKNOWN": "magenta",
    "WARNING": "yellow",
    "learner": "yellow",
    "unavailable": "red",
    "OFFLINE": "red",
    "FAILED": "red",
    "ERROR": "red",
    "down": "red",
    "LOST": "red",
}


@dataclass(frozen=True, slots=True)
class Column(Generic[T]):
    """One column: its heading, the cell for an object, and whether only `-o wide` shows it."""

    heading: str
    cell: Callable[[T], str]
    wide: bool = False


@dataclass(frozen=True, slots=True)
class Listing(Generic[T]):
    """How objects of one kind look: `kind/name` for `-o name`, columns for tables, `plain` for JSON and YAML."""

    kind: str
    name: Callable[[T], str]
    columns: Sequence[Column[T]]
    plain: Callable[[T], Any]


def show_list(options: Options, listing: Listing[T], objects: Iterable[T], empty: str = "") -> None:
    """Print objects; `empty` is said on stderr when there are none (never on stdout, where programs read)."""
    chosen = list(objects)
    if options.output == "name":
        if chosen:
            echo_lines("\n".join(f"{listing.kind}/{listing.name(item)}" for item in chosen))
    elif options.output in ("json", "yaml"):
        show_plain(options, [listing.plain(item) for item in chosen])
    elif not chosen:
        click.echo(empty or f"no {listing.kind}s", err=True)
    else:
        columns = [c for c in listing.columns if options.output == "wide" or not c.wide]
        show_table(options, [c.heading for c in columns], [[c.cell(item) for c in columns] for item in chosen])


def show_done(options: Options, kind: str, name: str, done: str) -> None:
    """Say what was done to one object: `kind/name done`, the name alone, or for programs a document of its own.

    Several objects are changed one after the other, and the next may fail: a list could not be closed.
    """
    if options.output == "name":
        click.echo(f"{kind}/{name}")
    elif options.output == "json":
        click.echo(json.dumps({"kind": kind, "name": name, "done": done}, ensure_ascii=False))
    elif options.output == "yaml":
        click.echo("---")
        show_plain(options, {"kind": kind, "name": name, "done": done})
    else:
        click.echo(f"{kind}/{name} {done}")


def show_result(options: Options, text: str | Sequence[str], document: Mapping[str, Any]) -> None:
    """Print the result of a command: `document` for `-o json` and `-o yaml`, otherwise one or more lines of text."""
    if options.output in ("json", "yaml"):
        show_plain(options, document)
    else:
        for line in [text] if isinstance(text, str) else text:
            click.echo(line)


def show_plain(options: Options, value: Any) -> None:
    """Print a plain value as YAML if asked for, else as JSON."""
    if options.output == "yaml":
        import yaml

        echo_lines(yaml.safe_dump(value, sort_keys=False, allow_unicode=True, width=120))
    else:
        echo_lines(json.dumps(value, indent=2, ensure_ascii=False))


def show_table(options: Options, headings: Sequence[str], rows: Sequence[Sequence[str]]) -> None:
    """Print rows under headings, without borders."""
    terminal = sys.stdout.isatty()
    width = _terminal_width() if terminal and options.output != "wide" else None  # who asks for everything gets it
    styled = _style_words() if terminal and colored(options) and _shows_colours() else None
    echo_lines("\n".join(draw_table(headings, rows, width, styled)))


def _terminal_width() -> int:
    import shutil

    return shutil.get_terminal_size().columns


def _shows_colours() -> bool:
    return os.environ.get("TERM", "").lower() not in ("dumb", "unknown") and os.environ.get("TTY_COMPATIBLE") != "0"


def _style_words() -> dict[str, str]:
    return {
        word: click.style(word, fg=style.removeprefix("bold "), bold=style.startswith("bold ") or None)
        for word, style in _STYLES.items()
    }


def show_fields(options: Options, fields: Iterable[tuple[str, str]]) -> None:
    """Print `name  value` lines, names aligned; fields without a value are left out."""
    shown = [(name, value) for name, value in fields if value]
    width = max((len(name) for name, _ in shown), default=0)
    for name, value in shown:
        first, *rest = value.splitlines()
        style = _STYLES.get(first)
        text = (
            click.style(first, fg=style)
            if style in ("green", "yellow", "red", "magenta") and colored(options)
            else first
        )
        click.echo(f"{name:<{width}}  {text}")
        for line in rest:
            click.echo(f"{'':<{width}}  {line}")


def colored(options: Options) -> bool:
    """Return whether colours are wanted at all."""
    return options.color and "NO_COLOR" not in os.environ
