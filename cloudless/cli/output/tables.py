"""Render borderless text tables.

A table is fitted to the terminal width without truncating any cell. Empty and secondary columns are dropped, long text
is wrapped, and the terminal wraps whatever is still too wide. Cell contents are untrusted, so control characters and
line breaks are escaped. `rich` is imported only if a cell must be wrapped or contains non-ASCII characters, because its
import takes 50 ms, and its own tables take 0.5 ms for each row.
"""

from __future__ import annotations

import functools
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import zip_longest
from typing import TYPE_CHECKING

import click

from cloudless.core.text.control_characters import escape_controls

if TYPE_CHECKING:
    from rich.console import Console

_WRAPPABLE_HEADINGS = frozenset({"MESSAGE", "PORTS", "PEER URL", "DIGEST", "NOTE", "RETENTION"})
"""Columns with long text, which are wrapped on a narrow terminal. All other columns keep their full width."""
_WRAPPED_WIDTH_MIN = 24
_EMPTY_CELLS = frozenset({"0", "-", ""})
_GAP = "  "


class _Column:
    """A table column with its heading, escaped cells and display width."""

    def __init__(self, heading: str, cells: Iterable[str]) -> None:
        self.heading = heading
        self.cells = [cell if cell.isprintable() else escape_controls(cell) for cell in cells]
        self.width = max(map(_measure, {heading, *self.cells}))
        self.width_min = min(self.width, _WRAPPED_WIDTH_MIN) if heading in _WRAPPABLE_HEADINGS else self.width

    def draw(self, text: str, styled: str) -> list[str]:
        """Render one table cell as a list of lines, wrapping and padding the text to the column width."""
        missing = self.width - _measure(text)
        if missing >= 0:
            return [styled + " " * missing]
        return [line + " " * (self.width - _measure(line)) for line in _wrap(text, self.width)]


def draw_table(
    headings: Sequence[str],
    rows: Sequence[Sequence[str]],
    width: int | None,
    styled: Mapping[str, str] | None,
    secondary: Sequence[str] = (),
) -> Iterator[str]:
    """Yield the lines of a table, fitted to `width` if a width is given.

    `styled` maps cell text to its colored version. If `styled` is None, neither the cells nor the headings are styled.
    The columns with the `secondary` headings are dropped as far as necessary, starting with the last.
    """
    columns = [_Column(heading, (row[index] for row in rows)) for index, heading in enumerate(headings)]
    if width is not None:
        columns = _fit(columns, width, secondary)
    drawn = [_draw_column(column, styled) for column in columns]
    blanks = [" " * column.width for column in columns]
    for row in zip(*drawn, strict=True):
        for line in zip_longest(*row):
            if None in line:  # Another cell in this row is wrapped.
                yield _GAP.join(part or blank for part, blank in zip(line, blanks, strict=True)).rstrip()
            else:
                yield _GAP.join(line).rstrip()


def _draw_column(column: _Column, styled: Mapping[str, str] | None) -> list[list[str]]:
    heading = column.heading if styled is None else click.style(column.heading, dim=True)
    drawn = {cell: column.draw(cell, styled.get(cell, cell) if styled else cell) for cell in set(column.cells)}
    return [column.draw(column.heading, heading), *(drawn[cell] for cell in column.cells)]


def _fit(columns: list[_Column], width: int, secondary: Sequence[str]) -> list[_Column]:
    """Fit a table into the given width by dropping and narrowing columns.

    The widest column that can be wrapped is shrunk first.
    """
    if _sum_widths(column.width_min for column in columns) > width:
        columns = [column for column in columns if not _EMPTY_CELLS.issuperset(column.cells)]
    for heading in reversed(secondary):
        if _sum_widths(column.width_min for column in columns) > width:
            columns = [column for column in columns if column.heading != heading]
    for _ in range(_sum_widths(column.width for column in columns) - width):
        shrinkable = [column for column in columns if column.width > column.width_min]
        if not shrinkable:
            break
        max(shrinkable, key=lambda column: column.width).width -= 1
    return columns


def _sum_widths(widths: Iterable[int]) -> int:
    return sum(width + len(_GAP) for width in widths) - len(_GAP)


def _measure(text: str) -> int:
    """Return the display width of a string in terminal cells."""
    if text.isascii():
        return len(text)
    from rich.cells import cell_len

    return cell_len(text)


def _wrap(text: str, width: int) -> list[str]:
    from rich.text import Text

    return [line.plain for line in Text(text).wrap(_console(), width, overflow="fold")]


@functools.cache
def _console() -> Console:
    from rich.console import Console

    return Console()
