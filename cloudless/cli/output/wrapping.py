"""Wrap a line of text without splitting the commands in it."""

from __future__ import annotations

import re

COLUMNS_MAX = 120
_WORD = re.compile(r"(?:`[^`]*`|\S)+")


def wrap_line(label: str, text: str) -> list[str]:
    """Return `label` followed by `text`, with the continuation lines aligned to the start of the text."""
    rows: list[str] = []
    for word in _WORD.findall(text):
        if rows and len(f"{rows[-1]} {word}") <= COLUMNS_MAX:
            rows[-1] += f" {word}"
        else:
            prefix = " " * len(label) if rows else label
            rows.append(prefix + word)
    return rows
