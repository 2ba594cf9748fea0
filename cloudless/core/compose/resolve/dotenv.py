r"""Read `.env`, an `env_file` or a `label_file`.

::

    A=text  # comment     also `A: text` and `export A=text`; variables are filled in
    A="text\n$B"          may span lines; escapes are read and variables filled in
    A='text'              may span lines; as it stands, but for \'
    A                     the value that A has outside, if it has one

No message quotes a line: it may be a password's second half.
"""

from __future__ import annotations

import re
from collections import ChainMap
from collections.abc import Iterator, Mapping

from cloudless.core.compose.project import Place
from cloudless.core.compose.resolve.findings import Findings
from cloudless.core.compose.resolve.interpolation import fill_in
from cloudless.core.compose.resolve.tree import Node

_BETWEEN = re.compile(r"(?:\s+|#.*)*+")
_NAME = re.compile(r"(?:export[ \t]+)?([\w.\[\]-]+)[^\S\n]*(?:([=:])[^\S\n]*|(?=\n)|\Z)")
_QUOTED = {quote: re.compile(rf"{quote}((?:[^{quote}\\]|\\.)*+){quote}", re.DOTALL) for quote in "'\""}
_REST = re.compile(r".*")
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
_MALFORMED = "is not NAME=value: a name has letters, digits and _ . -, and a value of several lines needs quotes"


def read_dotenv(
    text: str, file: str, outside: Mapping[str, str], findings: Findings, earlier: Mapping[str, Node] | None = None
) -> dict[str, Node]:
    """Return the `earlier` variables with those of the file. In a value, those `outside` go before the file's own."""
    found = dict(earlier or {})
    own = {name: node.value for name, node in found.items()}
    variables = ChainMap(dict(outside), own)
    for place, name, template in _list_entries(_unify_line_ends(text), file, findings):
        value = outside.get(name)
        if template is not None:
            value = fill_in(Node(template, place), variables, findings, (name,), is_secret=True)
        if value is not None:
            own[name], found[name] = value, Node(value, place)
    return found


def read_raw(text: str, file: str, outside: Mapping[str, str], findings: Findings) -> dict[str, Node]:
    """Read `format: raw`, as `docker run --env-file` does: a value is all that follows the first `=`."""
    found = {}
    for number, line in enumerate(_unify_line_ends(text).split("\n"), 1):
        name, sign, value = line.lstrip().partition("=")
        if name.startswith("#") or not (name or sign):
            continue
        if not name or re.search(r"\s", name):
            findings.refuse(Place(file, number), (), "is not NAME=value: a name has no spaces")
        elif sign or name in outside:
            found[name] = Node(value if sign else outside[name], Place(file, number))
    return found


def _unify_line_ends(text: str) -> str:
    return text.replace("\r\n" if "\n" in text else "\r", "\n")


def _list_entries(text: str, file: str, findings: Findings) -> Iterator[tuple[Place, str, str | None]]:
    """Yield each name, and its value as interpolation takes it."""
    position, counted, line = 0, 0, 1
    while (position := _skip(_BETWEEN, text, position)) < len(text):
        line, counted = line + text.count("\n", counted, position), position
        place, named = Place(file, line), _NAME.match(text, position)
        start, position = named.end() if named else position, _skip(_REST, text, position)
        if not named:
            findings.refuse(place, (), _MALFORMED)
        elif not named[2]:
            yield place, named[1], None
        elif (quote := text[start : start + 1]) not in _QUOTED:
            yield place, named[1], text[start:position].partition(" #")[0].rstrip()
        elif quoted := _QUOTED[quote].match(text, start):
            position = quoted.end()
            yield place, named[1], _unquote(quoted[1], quote)
        else:
            findings.refuse(place, (named[1],), f"has a value whose {quote} is never closed: close it")
            return


def _skip(pattern: re.Pattern[str], text: str, position: int) -> int:
    found = pattern.match(text, position)
    return found.end() if found else position


def _unquote(text: str, quote: str) -> str:
    if quote == "'":
        return _ESCAPE.sub(lambda found: "'" if found[1] == "'" else found[0], text).replace("$", "$$")
    return _ESCAPE.sub(
        lambda found: _ESCAPES.get(found[1], found[0]) if len(found[1]) == 1 else chr(int(found[1], 8)), text
    )
