r"""Parse `.env` files and the files referenced by `env_file` and `label_file`.

::

    A=text  # comment     `A: text` and `export A=text` also work; variables are interpolated
    A="text\n$B"          may span lines; escapes are decoded and variables are interpolated
    A='text'              may span lines; taken literally, except for \'
    A                     inherits the value of A from the environment, if it is set

Messages never quote a line, because the line could be part of a multi-line password.
"""

from __future__ import annotations

import re
from collections import ChainMap
from collections.abc import Collection, Iterator, Mapping

from cloudless.core.compose.project import SourceLocation
from cloudless.core.compose.resolve.diagnostics import Diagnostics
from cloudless.core.compose.resolve.document_tree import Node
from cloudless.core.compose.resolve.interpolation import interpolate_string

_WHITESPACE_AND_COMMENTS = re.compile(r"(?:\s+|#.*)*+")
_NAME = re.compile(r"(?:export[ \t]+)?([\w.\[\]-]+)[^\S\n]*(?:([=:])[^\S\n]*|(?=\n)|\Z)")
_QUOTED = {quote: re.compile(rf"{quote}((?:[^{quote}\\]|\\.)*+){quote}", re.DOTALL) for quote in "'\""}
_REST_OF_LINE = re.compile(r".*")
_ESCAPE = re.compile(r"\\(0[0-3][0-7]{2}|.)", re.DOTALL)
_ESCAPES = {
    "a": "\a",
    "b": "\b",
    "f": "\f",
    "n": "\n",
    "r": "\r",
    "t": "\t",
    "v": "\v",
    "\\": "\\",
    '"': '"',
    "$": "$$",
}
_NEEDS_NO_QUOTES = re.compile(r"[\w@%+=:,./-]+")
_ESCAPED = str.maketrans({"\\": r"\\", '"': r"\"", "$": r"\$", "\n": r"\n", "\r": r"\r"})
_MALFORMED = (
    "expected NAME=value; names may only contain letters, digits and the characters _ . -, and multi-line "
    "values must be quoted"
)


def read_dotenv(
    text: str,
    file: str,
    environment: Mapping[str, str],
    findings: Diagnostics,
    earlier: Mapping[str, Node] | None = None,
) -> dict[str, Node]:
    """Parse a dotenv file and merge its variables with the `earlier` variables. Values from the file take precedence.

    During interpolation, the variables in `environment` take precedence over the variables from the file.
    """
    nodes = dict(earlier or {})
    file_values = {name: node.value for name, node in nodes.items()}
    variables = ChainMap(dict(environment), file_values)
    for place, name, template, _ in _list_entries(_normalize_newlines(text), file, findings):
        node: Node | None
        if template is None:
            node = Node(environment[name], place) if name in environment else None
        elif template:
            node = interpolate_string(Node(template, place), variables, findings, (name,), is_secret=True)
        else:
            node = Node("", place, empty_variables=(name,))
        if node is not None:
            file_values[name], nodes[name] = node.value, node
    return nodes


def read_raw(text: str, file: str, environment: Mapping[str, str], findings: Diagnostics) -> dict[str, Node]:
    """Parse an env file with `format: raw`, in which the value is everything after the first `=`.

    This matches the behavior of `docker run --env-file`.
    """
    nodes = {}
    for number, line in enumerate(_normalize_newlines(text).split("\n"), 1):
        name, separator, value = line.lstrip().partition("=")
        if name.startswith("#") or not (name or separator):
            continue
        if not name or re.search(r"\s", name):
            findings.add_error(
                SourceLocation(file, number), (), "expected NAME=value, but the name is empty or contains spaces"
            )
        elif separator or name in environment:
            nodes[name] = Node(value if separator else environment[name], SourceLocation(file, number))
    return nodes


def read_templates(text: str) -> dict[str, str]:
    """Return the value of each variable in a dotenv file before interpolation."""
    entries = _list_entries(_normalize_newlines(text), "", Diagnostics())
    return {name: template for _, name, template, _ in entries if template}


def replace_values(text: str, names: Collection[str], replacement: str) -> str:
    """Replace the values of the given variables in a dotenv file. All other text is preserved."""
    text = _normalize_newlines(text)
    for _, name, template, span in reversed(list(_list_entries(text, "", Diagnostics()))):
        if name in names and template:
            text = text[: span.start] + replacement + text[span.stop :]
    return text


def set_variable(text: str, name: str, value: str) -> str:
    """Give a variable in a dotenv file a literal value. All other text is preserved."""
    text = _normalize_newlines(text)
    written = value if _NEEDS_NO_QUOTES.fullmatch(value) else f'"{value.translate(_ESCAPED)}"'
    for _, defined, template, span in reversed(list(_list_entries(text, "", Diagnostics()))):
        if defined == name and template is not None:
            return text[: span.start] + written + text[span.stop :]
    separator = "\n" if text and not text.endswith("\n") else ""
    return f"{text}{separator}{name}={written}\n"


def remove_variable(text: str, name: str) -> str:
    """Remove the lines of a dotenv file that define a variable."""
    text = _normalize_newlines(text)
    for _, defined, _, span in reversed(list(_list_entries(text, "", Diagnostics()))):
        if defined == name:
            text = text[: text.rfind("\n", 0, span.start) + 1] + text[span.stop :].partition("\n")[2]
    return text


def _normalize_newlines(text: str) -> str:
    return text.replace("\r\n" if "\n" in text else "\r", "\n")


def _list_entries(
    text: str, file: str, findings: Diagnostics
) -> Iterator[tuple[SourceLocation, str, str | None, slice]]:
    """Yield the location, name, uninterpolated value and position of the value for each variable in a dotenv file."""
    position, counted, line = 0, 0, 1
    while (position := _skip(_WHITESPACE_AND_COMMENTS, text, position)) < len(text):
        line, counted = line + text.count("\n", counted, position), position
        place, name_match = SourceLocation(file, line), _NAME.match(text, position)
        start, position = name_match.end() if name_match else position, _skip(_REST_OF_LINE, text, position)
        if not name_match:
            findings.add_error(place, (), _MALFORMED)
        elif not name_match[2]:
            yield place, name_match[1], None, slice(start, start)
        elif (quote := text[start : start + 1]) not in _QUOTED:
            value = text[start:position].partition(" #")[0].rstrip()
            yield place, name_match[1], value, slice(start, start + len(value))
        elif quoted := _QUOTED[quote].match(text, start):
            position = quoted.end()
            yield place, name_match[1], _unquote(quoted[1], quote), slice(start, position)
        else:
            findings.add_error(place, (name_match[1],), f"the value is missing the closing quote character {quote}")
            return


def _skip(pattern: re.Pattern[str], text: str, position: int) -> int:
    match = pattern.match(text, position)
    return match.end() if match else position


def _unquote(text: str, quote: str) -> str:
    if quote == "'":
        return _ESCAPE.sub(lambda match: "'" if match[1] == "'" else match[0], text).replace("$", "$$")
    return _ESCAPE.sub(
        lambda match: _ESCAPES.get(match[1], match[0]) if len(match[1]) == 1 else chr(int(match[1], 8)), text
    )
