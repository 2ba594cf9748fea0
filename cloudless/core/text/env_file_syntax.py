"""Split an environment file into its `NAME=VALUE` entries.

The callers decode the values, because Docker Compose and systemd differ in their escape sequences and trailing
comments. Messages never quote a line, because the line could be part of a multi-line password.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import NamedTuple

_WHITESPACE_AND_COMMENTS = re.compile(r"(?:\s+|#.*)*+")
_NAME = re.compile(r"(?:export[ \t]+)?([\w.\[\]-]+)[^\S\n]*(?:([=:])[^\S\n]*|(?=\n)|\Z)")
_QUOTED = {quote: re.compile(rf"{quote}((?:[^{quote}\\]|\\.)*+){quote}", re.DOTALL) for quote in "'\""}
_REST_OF_LINE = re.compile(r".*")
_MALFORMED = (
    "expected NAME=value; names may only contain letters, digits and the characters _ . -, and multi-line "
    "values must be quoted"
)


class Entry(NamedTuple):
    line: int
    name: str
    separator: str
    """`=` or `:`, or "" if the line has only a name."""
    start: int
    """The offset of the value, or of its opening quote."""
    quote: str = ""
    raw_value: str = ""
    """The text between the quotes. Without quotes, this is the rest of the line, including any comment."""


class InvalidEntry(NamedTuple):
    line: int
    message: str
    name: str = ""


def scan_entries(text: str) -> Iterator[Entry | InvalidEntry]:
    """Yield the entries of a text whose lines end with a line feed. A quoted value may span lines."""
    position, counted, line = 0, 0, 1
    while (position := _skip(_WHITESPACE_AND_COMMENTS, text, position)) < len(text):
        line += text.count("\n", counted, position)
        counted = position
        head = _NAME.match(text, position)
        position = _skip(_REST_OF_LINE, text, position)
        if head is None:
            yield InvalidEntry(line, _MALFORMED)
            continue
        name, separator, start = head[1], head[2] or "", head.end()
        quote = text[start : start + 1]
        if quote not in _QUOTED:
            yield Entry(line, name, separator, start, raw_value=text[start:position])
        elif quoted := _QUOTED[quote].match(text, start):
            position = quoted.end()
            yield Entry(line, name, separator, start, quote, quoted[1])
        else:
            yield InvalidEntry(line, f"the value is missing the closing quote character {quote}", name)
            return


def _skip(pattern: re.Pattern[str], text: str, position: int) -> int:
    match = pattern.match(text, position)
    return match.end() if match else position
