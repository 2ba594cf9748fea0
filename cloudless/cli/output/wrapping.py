"""Wrap a line of text without splitting the commands in it."""

from __future__ import annotations

import os
import re

COLUMNS_MAX = 120
_WORD = re.compile(r"(?:`[^`]*`|\S)+")


def wrap_line(label: str, text: str) -> list[str]:
    """Return `label` followed by `text`, in lines that fit the terminal and are aligned to the start of the text."""
    columns = _count_columns()
    rows: list[str] = []
    for word in _WORD.findall(text):
        if rows and len(f"{rows[-1]} {word}") <= columns:
            rows[-1] += f" {word}"
        else:
            prefix = " " * len(label) if rows else label
            rows.append(prefix + word)
    return rows


def _count_columns() -> int:
    try:
        return min(os.get_terminal_size().columns or COLUMNS_MAX, COLUMNS_MAX)
    except (OSError, ValueError):  # The output is redirected.
        return COLUMNS_MAX
