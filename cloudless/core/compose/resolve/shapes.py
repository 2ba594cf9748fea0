"""The kinds of value that Compose's schema is made of.

A shape checks a value and returns it in its one long form, or raises ValueError with the cure. Its words never quote
the value, which may be that of a variable.
"""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from posixpath import join, normpath

from cloudless.core.compose.project import KeyPath
from cloudless.core.compose.resolve.findings import Findings
from cloudless.core.compose.resolve.scalars import format_scalar
from cloudless.core.compose.resolve.tree import Mark, Node

_NAME = re.compile(r"[a-zA-Z0-9._-]+")
_INTEGER = re.compile(r"[-+]?[0-9]{1,18}")
_NUMBER = re.compile(r"[-+]?([0-9]{1,18}(\.[0-9]*)?|\.[0-9]+)([eE][-+]?[0-9])?")
_FLAGS = {**dict.fromkeys(("true", "yes", "y", "on"), True), **dict.fromkeys(("false", "no", "n", "off"), False)}
_KINDS = {dict: "a mapping", list: "a list", bool: "true or false", int: "a number", float: "a number", str: "text"}


@dataclass(frozen=True, slots=True)
class Context:
    """Where a value is read: relative paths begin at `directory`."""

    findings: Findings
    directory: str
    home: str
    path: KeyPath = ()

    def read(self, shape: Shape, node: Node, *keys: str | int) -> Node:
        """Return a value below this one in its long form. One that is refused counts as not written."""
        if node.mark is Mark.RESET:
            return node.having(None)
        inner = replace(self, path=(*self.path, *keys))
        try:
            return shape(node, inner)
        except ValueError as error:
            hint = f" (it is written {node.written})" if "$" in node.written and len(node.written) < 80 else ""
            self.findings.refuse(node.place, inner.path, f"{error}{hint}")
            return Node(None, node.place, mark=Mark.RESET)

    def warn(self, node: Node, words: str) -> None:
        self.findings.warn(node.place, self.path, words)


Shape = Callable[[Node, Context], Node]


def misfit(node: Node, wanted: str) -> ValueError:
    return ValueError(f"must be {wanted}, and is {_KINDS.get(type(node.value), 'empty')}")


def anything(node: Node, _: Context) -> Node:
    return node


def text(node: Node, _: Context) -> Node:
    if isinstance(node.value, int | float):
        raise ValueError("must be text: put it in quotes")
    if isinstance(node.value, dict):
        raise ValueError("must be text, and is a mapping: if it has a colon and a space, put it in quotes")
    if not isinstance(node.value, str):
        raise misfit(node, "text")
    return node


def scalar_text(node: Node, context: Context) -> Node:
    """Text, or a number or a flag that becomes text."""
    if not isinstance(node.value, str | int | float):
        raise misfit(node, "text or a number")
    printed = format_scalar(node)
    if node.is_plain and "$" not in node.written and printed != node.written:
        context.warn(node, "is read as a number, flag or date and respelled, as in Compose: quotes keep it as typed")
    return node.having(printed)


def flag(node: Node, _: Context) -> Node:
    if isinstance(node.value, bool):
        return node
    if isinstance(node.value, str) and node.value.lower() in _FLAGS:
        return node.having(_FLAGS[node.value.lower()])
    raise ValueError("must be true or false")


def integer(node: Node, _: Context) -> Node:
    value = int(node.value) if isinstance(node.value, float) and node.value.is_integer() else node.value
    if not isinstance(value, int | str) or not _INTEGER.fullmatch(str(value)):
        raise ValueError("must be a whole number")
    return node.having(int(value))


def count(node: Node, context: Context) -> Node:
    read = integer(node, context)
    if read.value < 0:
        raise ValueError("must be 0 or more")
    return read


def number(node: Node, _: Context) -> Node:
    value = float(node.value) if isinstance(node.value, str) and _NUMBER.fullmatch(node.value) else node.value
    if type(value) not in (int, float) or not math.isfinite(value) or abs(value) >= 2**63:
        raise ValueError("must be a number, like 2 or 0.5")
    return node.having(int(value) if value == int(value) else value)


def choice(*words: str) -> Shape:
    def read(node: Node, _: Context) -> Node:
        if node.value not in words:
            raise ValueError(f"must be one of {', '.join(words)}")
        return node

    return read


def local_path(node: Node, context: Context) -> Node:
    """A path of this machine; an absolute one stays as it is written."""
    written: str = text(node, context).value
    if "\0" in written:
        raise ValueError("has a NUL character, which no path has: take it out")
    if written.startswith("/") or not written:
        return node
    if written.startswith("~") and not context.home:
        raise ValueError("begins with ~, and the home directory is not known: set HOME")
    whole = f"{context.home}/{written[1:]}" if written.startswith("~") else join(context.directory, written)
    return replace(node, value=normpath(whole).replace("//", "/"), relative=written)


def list_of(shape: Shape, *, or_one: bool = False) -> Shape:
    """With `or_one`, a text stands for the list of it."""

    def read(node: Node, context: Context) -> Node:
        if or_one and isinstance(node.value, str):
            return node.having([shape(replace(node, mark=None), context)] if node.value else [])
        if not isinstance(node.value, list):
            raise misfit(node, "a list, each item on a line that begins with `- `")
        items = (context.read(shape, item, index) for index, item in enumerate(node.value))
        return node.having([item for item in items if item.mark is not Mark.RESET])

    return read


def mapping_of(shape: Shape, *, of_names: bool = False) -> Shape:
    """A mapping whose keys the user chooses."""

    def read(node: Node, context: Context) -> Node:
        if not isinstance(node.value, dict):
            raise misfit(node, "a mapping, with lines like `name: …`")
        for key, entry in node.value.items():
            if of_names and not _NAME.fullmatch(key):
                context.findings.refuse(entry.place, (*context.path, key), "is no name: use letters, digits and . _ -")
        return node.having({key: context.read(shape, entry, key) for key, entry in node.value.items()})

    return read


def record(fields: Mapping[str, Shape], *, needs: tuple[str, ...] = (), may_be_null: tuple[str, ...] = ()) -> Shape:
    """A mapping with known keys. Others are kept as they are, for the conversion to refuse by name."""

    def read_field(key: str, node: Node, context: Context) -> Node:
        if key not in fields:
            return replace(node, is_unknown=True)
        if node.value is None and node.mark is not Mark.RESET:
            return replace(node, mark=Mark.RESET if key in may_be_null or node.mark else Mark.BLANK)
        return context.read(fields[key], node, key)

    def read(node: Node, context: Context) -> Node:
        if not isinstance(node.value, dict):
            raise misfit(node, f"a mapping with keys like {', '.join(list(fields)[:3])}")
        if missing := [key for key in needs if node[key].value in (None, "")]:
            raise ValueError(f"needs {' and '.join(missing)}")
        return node.having({key: read_field(key, entry, context) for key, entry in node.value.items()})

    return read


def or_null(shape: Shape) -> Shape:
    return lambda node, context: node if node.value is None else shape(node, context)


def or_short(key: str, shape: Shape) -> Shape:
    """A record, or a text that stands for one of its keys."""
    return lambda node, context: shape(
        node.spell_out(**{key: node.value}) if isinstance(node.value, str) else node, context
    )


def pairs(shape: Shape = scalar_text, *, unset: str | None = "") -> Shape:
    """A mapping, or a list of `NAME=value`. A name without a value has the value `unset`."""

    def read_value(node: Node, context: Context) -> Node:
        return node.having(unset) if node.value is None else shape(node, context)

    def read(node: Node, context: Context) -> Node:
        if isinstance(node.value, list):
            split = [(item, *item.value.partition("=")) for item in list_of(_pair)(node, context).items]
            node = node.having({name: item.part(value if sign else None) for item, name, sign, value in split if name})
        if not isinstance(node.value, dict):
            raise misfit(node, "a mapping, or a list of NAME=value")
        return mapping_of(read_value)(node, context)

    return read


def _pair(node: Node, _: Context) -> Node:
    if not isinstance(node.value, str):
        raise misfit(node, "NAME=value, in quotes if it has a colon and a space")
    if node.value.startswith("="):
        raise ValueError("must be NAME=value, and has no name")
    return node
