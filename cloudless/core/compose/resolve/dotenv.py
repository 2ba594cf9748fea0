r"""Parse `.env` files and the files referenced by `env_file` and `label_file`.

::

    A=text  # comment     `A: text` and `export A=text` also work; variables are interpolated
    A="text\n$B"          may span lines; escapes are decoded and variables are interpolated
    A='text'              may span lines; taken literally, except for \'
    A                     inherits the value of A from the environment, if it is set
"""

from __future__ import annotations

import re
from collections import ChainMap
from collections.abc import Collection, Iterator, Mapping

from cloudless.core.compose.project import SourceLocation
from cloudless.core.compose.resolve.diagnostics import Diagnostics
from cloudless.core.compose.resolve.document_tree import Node
from cloudless.core.compose.resolve.interpolation import interpolate_string
from cloudless.core.text.env_file_syntax import Entry, InvalidEntry, scan_entries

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
}
_NEEDS_NO_QUOTES = re.compile(r"[\w@%+=:,./-]+")
_ESCAPED = str.maketrans({"\\": r"\\", '"': r"\"", "$": r"\$", "\n": r"\n", "\r": r"\r"})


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


def read_literals(text: str) -> dict[str, str | None]:
    """Return the variables of a dotenv file, in which `$` is an ordinary character. Raises ValueError.

    A name without a value maps to None.
    """
    variables = {}
    for entry in scan_entries(_normalize_newlines(text)):
        if isinstance(entry, InvalidEntry):
            raise ValueError(f"line {entry.line}: {entry.message}")
        variables[entry.name] = _decode_value(entry, literal_dollar="$") if entry.separator else None
    return variables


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
    for entry in scan_entries(text):
        place = SourceLocation(file, entry.line)
        if isinstance(entry, InvalidEntry):
            findings.add_error(place, (entry.name,) if entry.name else (), entry.message)
            continue
        template = _decode_value(entry, literal_dollar="$$")
        length = len(entry.raw_value) + 2 if entry.quote else len(template)
        yield place, entry.name, template if entry.separator else None, slice(entry.start, entry.start + length)


def _decode_value(entry: Entry, literal_dollar: str) -> str:
    """`literal_dollar` replaces each `$` that is escaped or in single quotes."""
    if not entry.quote:
        return entry.raw_value.partition(" #")[0].rstrip()
    if entry.quote == "'":
        value = _ESCAPE.sub(lambda match: "'" if match[1] == "'" else match[0], entry.raw_value)
        return value.replace("$", literal_dollar)
    escapes = {**_ESCAPES, "$": literal_dollar}
    return _ESCAPE.sub(
        lambda match: escapes.get(match[1], match[0]) if len(match[1]) == 1 else chr(int(match[1], 8)), entry.raw_value
    )
