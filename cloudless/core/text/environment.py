"""Normalize the `CLOUDLESS_*` environment variables and parse settings files.

Values arrive in different forms depending on whether they come from systemd, Docker, a shell or an editor. Docker keeps
the quotes in an `--env-file`, Windows editors add carriage returns, `VARIABLE=` in a template means that the variable
is unset, and only shells expand `~`. This module produces the intended value in all of these cases.
"""

from __future__ import annotations

import re
from collections.abc import Mapping

from cloudless.core.text.env_file_syntax import Entry, InvalidEntry, scan_entries

PREFIX = "CLOUDLESS_"
CLUSTER_VARIABLE = "CLOUDLESS_CLUSTER_ID"
"""Binds a Compose project to a cluster."""
_WHITESPACE = " \t\r\n\ufeff"
_QUOTED = re.compile(r"""(["'])((?:(?!\1)[^\\]|\\.)*)\1""", re.DOTALL)
_ESCAPED = re.compile(r"\\([\"'\\$`])")
_NAME = re.compile(r"[A-Za-z_][A-Za-z0-9_]*")
_COMMENT = re.compile(r"\s#(\s.*)?$")


def clean_environment(environ: Mapping[str, str], home: str) -> dict[str, str]:
    """Return a copy of the environment in which the `CLOUDLESS_*` variables are normalized.

    `CLOUDLESS_*` variables with an empty value are omitted.
    """
    cleaned = {}
    for raw_name, raw in environ.items():
        name = raw_name.strip(_WHITESPACE) if PREFIX in raw_name else raw_name
        if not name.startswith(PREFIX):
            cleaned[raw_name] = raw
        elif value := clean_value(raw):
            cleaned[name] = home + value[1:] if value == "~" or value.startswith("~/") else value
    return cleaned


def clean_value(raw: str) -> str:
    """Strip surrounding whitespace and quotes from the value of an environment variable. Only one pair of quotes is
    removed.
    """
    value = raw.strip(_WHITESPACE)
    quoted = _QUOTED.fullmatch(value)
    return _ESCAPED.sub(r"\1", quoted[2]).strip(_WHITESPACE) if quoted else value


def parse_env_file(text: str) -> dict[str, str]:
    """Parse a file of `NAME=VALUE` lines. Raises ValueError with the number of the invalid line.

    A line with only a name refers to the value in the environment and is skipped.
    """
    return dict(list_assignments(text))


def list_assignments(text: str) -> list[tuple[str, str]]:
    """Return the names and values in a settings file in order, including repeated names. Raises ValueError.

    Each setting has a line of its own, so that the installer can replace it.
    """
    assignments = []
    for number, line in enumerate(text.strip("\ufeff").splitlines(), 1):
        stripped = line.strip(_WHITESPACE)
        if not stripped or stripped[0] in "#;":
            continue
        entry = _scan_line(stripped, number)
        if entry.separator:
            assignments.append((entry.name, _decode_value(entry)))
    return assignments


def find_systemd_imports(text: str, environ: Mapping[str, str]) -> set[str]:
    """Return the variables of `environ` whose value systemd has read from the environment file `text`.

    Such a value can be wrong, because systemd keeps a trailing comment as part of the value and ignores `export` lines.
    """
    return {
        name
        for name, value in list_assignments(text)
        if name in environ and re.fullmatch(rf"{re.escape(value)}\s*(#.*)?", environ[name])
    }


def _scan_line(line: str, number: int) -> Entry:
    entries = list(scan_entries(line))
    match entries:
        case [Entry(separator="=" | "") as entry] if _NAME.fullmatch(entry.name):
            return entry
        case [InvalidEntry(name=name)] if name:
            raise ValueError(f"line {number} has an unterminated quote")
        case [Entry(), _, *_]:
            raise ValueError(f"line {number} has unexpected text after the closing quote")
    raise ValueError(f"line {number} does not have the form NAME=VALUE")


def _decode_value(entry: Entry) -> str:
    value = _ESCAPED.sub(r"\1", entry.raw_value) if entry.quote else _COMMENT.sub("", f" {entry.raw_value}")
    return value.strip(_WHITESPACE)
