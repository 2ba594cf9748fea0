"""Wrap text to the terminal without splitting the commands in it. Redirected output keeps complete lines."""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Sequence

import click

COLUMNS_MAX = 120
_WORD = re.compile(r"(?:`[^`]*`|\S)+")
_LABEL = re.compile(r"[a-z]+ {2,}| +(?:- )?|")
_CONTINUATION = " \\"


def echo_wrapped(lines: Iterable[str], *, err: bool = False) -> None:
    for line in lines:
        for row in wrap_line("", line):
            click.echo(row, err=err)


def echo_aligned(line: str, *, err: bool = False) -> None:
    """Print a line, and align its continuation after its indentation or its label, such as a problem's severity."""
    label = _LABEL.findall(line)[0]
    for row in wrap_line(label, line.removeprefix(label)):
        click.echo(row, err=err)


def wrap_line(label: str, text: str) -> list[str]:
    """Return `label` followed by `text`, in lines that fit the terminal and are aligned to the start of the text."""
    columns = _count_columns()
    if columns is None or len(label + text) <= columns:
        return [label + text]
    label += text.removesuffix(text.lstrip())
    return _fill(_WORD.findall(text), label, " " * len(label), columns)


def wrap_command(indent: str, words: Sequence[str]) -> list[str]:
    """Return a shell command in lines that fit the terminal and can be pasted together. `words` are already quoted."""
    columns = _count_columns()
    if columns is None:
        return [indent + " ".join(words)]
    *rows, last = _fill(words, indent, indent * 2, columns - len(_CONTINUATION))
    return [*(row + _CONTINUATION for row in rows), last]


def _fill(words: Iterable[str], label: str, indent: str, columns: int) -> list[str]:
    rows: list[str] = []
    for word in words:
        if rows and len(f"{rows[-1]} {word}") <= columns:
            rows[-1] += f" {word}"
        else:
            prefix = indent if rows else label
            rows.append(prefix + word)
    return rows


def _count_columns() -> int | None:
    try:
        return min(os.get_terminal_size().columns or COLUMNS_MAX, COLUMNS_MAX)
    except (OSError, ValueError):  # The output is redirected.
        return None
