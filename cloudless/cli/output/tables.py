"""Rows under headings, without borders.

A table fits the terminal as far as it can without cutting a cell: columns that say nothing are left out, long texts
fold, and what is still too wide is left to the terminal. Others chose the cells: none can steer it or begin a line.
`rich` is loaded only for a cell that folds or is not ASCII.
"""

from __future__ import annotations

import functools
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import zip_longest
from typing import TYPE_CHECKING

import click

from cloudless.core.text.controls import show_controls

if TYPE_CHECKING:
    from rich.console import Console

_FOLDING = frozenset({"MESSAGE", "PORTS", "PEER URL", "DIGEST", "NOTE"})
"""Columns of long text: they give way when a terminal is narrow, the others stay in one piece."""
_FOLDED_MIN = 24
_SAYS_NOTHING = frozenset({"0", "-", ""})
_GAP = "  "


class _Column:
    """A heading with its cells, made harmless, and the width that they get."""

    def __init__(self, heading: str, cells: Iterable[str]) -> None:
        self.heading = heading
        self.cells = [cell if cell.isprintable() else show_controls(cell) for cell in cells]
        self.width = max(map(_measure, {heading, *self.cells}))
        self.width_min = min(self.width, _FOLDED_MIN) if heading in _FOLDING else self.width

    def draw(self, text: str, styled: str) -> list[str]:
        """Return the lines of a cell, filled up to the column's width."""
        missing = self.width - _measure(text)
        if missing >= 0:
            return [styled + " " * missing]
        return [line + " " * (self.width - _measure(line)) for line in _fold(text, self.width)]


def draw_table(
    headings: Sequence[str], rows: Sequence[Sequence[str]], width: int | None, styled: Mapping[str, str] | None
) -> Iterator[str]:
    """Yield the lines of a table that fits `width`, if there is one.

    `styled` has the cells that are shown in a colour; None: nothing is, not even the headings.
    """
    columns = [_Column(heading, (row[index] for row in rows)) for index, heading in enumerate(headings)]
    if width is not None:
        columns = _fit(columns, width)
    drawn = [_draw_column(column, styled) for column in columns]
    blanks = [" " * column.width for column in columns]
    for row in zip(*drawn, strict=True):
        for line in zip_longest(*row):
            if None in line:  # beside a cell that is folded
                yield _GAP.join(part or blank for part, blank in zip(line, blanks, strict=True)).rstrip()
            else:
                yield _GAP.join(line).rstrip()


def _draw_column(column: _Column, styled: Mapping[str, str] | None) -> list[list[str]]:
    heading = column.heading if styled is None else click.style(column.heading, dim=True)
    drawn = {cell: column.draw(cell, styled.get(cell, cell) if styled else cell) for cell in set(column.cells)}
    return [column.draw(column.heading, heading), *(drawn[cell] for cell in column.cells)]


def _fit(columns: list[_Column], width: int) -> list[_Column]:
    """Return the columns to show; the widest of those that fold give way first."""
    if _add_up(column.width_min for column in columns) > width:
        columns = [column for column in columns if not _SAYS_NOTHING.issuperset(column.cells)]
    for _ in range(_add_up(column.width for column in columns) - width):
        giving = [column for column in columns if column.width > column.width_min]
        if not giving:
            break
        max(giving, key=lambda column: column.width).width -= 1
    return columns


def _add_up(widths: Iterable[int]) -> int:
    return sum(width + len(_GAP) for width in widths) - len(_GAP)


def _measure(text: str) -> int:
    """Return how many places a text takes on a terminal."""
    if text.isascii():
        return len(text)
    from rich.cells import cell_len

    return cell_len(text)


def _fold(text: str, width: int) -> list[str]:
    from rich.text import Text

    return [line.plain for line in Text(text).wrap(_console(), width, overflow="fold")]


@functools.cache
def _console() -> Console:
    from rich.console import Console

    return Console()
