"""Validators for the value types in the Compose schema.

A validator checks a value and returns it in canonical long syntax, or raises ValueError with instructions for fixing
it. Error messages never quote the value, because it may come from a variable.
"""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from posixpath import join, normpath

from cloudless.core.compose.project import KeyPath
from cloudless.core.compose.resolve.diagnostics import Diagnostics
from cloudless.core.compose.resolve.document_tree import MergeMark, Node
from cloudless.core.compose.resolve.scalars import format_scalar

_NAME = re.compile(r"[a-zA-Z0-9._-]+")
_INTEGER = re.compile(r"[-+]?[0-9]{1,18}")
_NUMBER = re.compile(r"[-+]?([0-9]{1,18}(\.[0-9]*)?|\.[0-9]+)([eE][-+]?[0-9])?")
_FLAGS = {**dict.fromkeys(("true", "yes", "y", "on"), True), **dict.fromkeys(("false", "no", "n", "off"), False)}
_TYPE_NAMES = {
    dict: "a mapping",
    list: "a list",
    bool: "true or false",
    int: "a number",
    float: "a number",
    str: "a string",
}


@dataclass(frozen=True, slots=True)
class ValidationContext:
    """The context in which a value is validated. Relative paths are resolved against `directory`."""

    findings: Diagnostics
    directory: str
    home: str
    path: KeyPath = ()

    def read(self, validator: Validator, node: Node, *keys: str | int) -> Node:
        """Validate a nested Compose value and expand it to the long syntax. An invalid value is reported and treated as
        absent.
        """
        if node.mark is MergeMark.RESET:
            return node.with_value(None)
        child_context = replace(self, path=(*self.path, *keys))
        try:
            return validator(node, child_context)
        except ValueError as error:
            hint = f" (written as {node.source_text})" if "$" in node.source_text and len(node.source_text) < 80 else ""
            self.findings.add_error(node.place, child_context.path, f"{error}{hint}")
            return Node(None, node.place, mark=MergeMark.RESET)

    def warn(self, node: Node, message: str) -> None:
        self.findings.warn(node.place, self.path, message)


Validator = Callable[[Node, ValidationContext], Node]


def build_type_error(node: Node, requirement: str) -> ValueError:
    return ValueError(f"{requirement}, but is {_TYPE_NAMES.get(type(node.value), 'empty')}")


def anything(node: Node, _: ValidationContext) -> Node:
    return node


def text(node: Node, _: ValidationContext) -> Node:
    if isinstance(node.value, int | float):
        raise ValueError("must be a string; put the value in quotes")
    if isinstance(node.value, dict):
        raise ValueError(
            "must be a string, not a mapping; if the value contains a colon followed by a space, put the value in "
            "quotes"
        )
    if not isinstance(node.value, str):
        raise build_type_error(node, "must be a string")
    return node


def identifier(node: Node, context: ValidationContext) -> Node:
    """Read a hexadecimal ID as it is written, even if YAML takes it for a number."""
    return node.with_value(node.source_text) if isinstance(node.value, int | float) else text(node, context)


def scalar_text(node: Node, context: ValidationContext) -> Node:
    """Validate a string, number or boolean, and convert it to a string."""
    if not isinstance(node.value, str | int | float):
        raise build_type_error(node, "must be a string or a number")
    formatted = format_scalar(node)
    if node.is_plain and "$" not in node.source_text and formatted != node.source_text:
        context.warn(
            node,
            "cloudless and Docker Compose parse this value as a number, boolean or date and may reformat it; quote "
            "the value to keep it unchanged",
        )
    return node.with_value(formatted)


def flag(node: Node, _: ValidationContext) -> Node:
    if isinstance(node.value, bool):
        return node
    if isinstance(node.value, str) and node.value.lower() in _FLAGS:
        return node.with_value(_FLAGS[node.value.lower()])
    raise ValueError("must be true or false")


def integer(node: Node, _: ValidationContext) -> Node:
    value = int(node.value) if isinstance(node.value, float) and node.value.is_integer() else node.value
    if not isinstance(value, int | str) or not _INTEGER.fullmatch(str(value)):
        raise ValueError("must be an integer")
    return node.with_value(int(value))


def count(node: Node, context: ValidationContext) -> Node:
    parsed = integer(node, context)
    if parsed.value < 0:
        raise ValueError("must be 0 or more")
    return parsed


def number(node: Node, _: ValidationContext) -> Node:
    value = float(node.value) if isinstance(node.value, str) and _NUMBER.fullmatch(node.value) else node.value
    if type(value) not in (int, float) or not math.isfinite(value) or abs(value) >= 2**63:
        raise ValueError("must be a number such as 2 or 0.5")
    return node.with_value(int(value) if value == int(value) else value)


def choice(*choices: str) -> Validator:
    def read(node: Node, _: ValidationContext) -> Node:
        if node.value not in choices:
            raise ValueError(f"must be one of {', '.join(choices)}")
        return node

    return read


def local_path(node: Node, context: ValidationContext) -> Node:
    """Resolve a local path against the base directory. An absolute path is returned unchanged."""
    raw: str = text(node, context).value
    if "\0" in raw:
        raise ValueError("the path contains a NUL character; remove it")
    if raw.startswith("/") or not raw:
        return node
    if raw.startswith("~") and not context.home:
        raise ValueError("the path starts with ~, but the home directory is unknown; set HOME")
    absolute = f"{context.home}/{raw[1:]}" if raw.startswith("~") else join(context.directory, raw)
    return replace(node, value=normpath(absolute).replace("//", "/"), relative=raw)


def list_of(validator: Validator, *, allow_single: bool = False) -> Validator:
    """Return a validator that checks that a Compose value is a list and applies `validator` to each item. If
    `allow_single` is true, a string is accepted as a list with one item.
    """

    def read(node: Node, context: ValidationContext) -> Node:
        if allow_single and isinstance(node.value, str):
            return node.with_value([validator(replace(node, mark=None), context)] if node.value else [])
        if not isinstance(node.value, list):
            raise build_type_error(node, "must be a list (one item per line, starting with `- `)")
        items = (context.read(validator, item, index) for index, item in enumerate(node.value))
        return node.with_value([item for item in items if item.mark is not MergeMark.RESET])

    return read


def mapping_of(validator: Validator, *, validate_names: bool = False) -> Validator:
    """Return a validator for a mapping with user-defined keys."""

    def read(node: Node, context: ValidationContext) -> Node:
        if not isinstance(node.value, dict):
            raise build_type_error(node, "must be a mapping with entries such as `name: …`")
        for key, entry in node.value.items():
            if validate_names and not _NAME.fullmatch(key):
                context.findings.add_error(
                    entry.place, (*context.path, key), "invalid name; use only letters, digits and the characters . _ -"
                )
        return node.with_value({key: context.read(validator, entry, key) for key, entry in node.value.items()})

    return read


def record(
    fields: Mapping[str, Validator], *, required: tuple[str, ...] = (), nullable: tuple[str, ...] = ()
) -> Validator:
    """Return a validator that checks each value of a Compose mapping with the validator that `fields` defines for its
    key.

    Unknown keys are kept unchanged, so that the conversion can reject them by name.
    """

    def read_field(key: str, node: Node, context: ValidationContext) -> Node:
        if key not in fields:
            return replace(node, is_unknown=True)
        if node.value is None and node.mark is not MergeMark.RESET:
            return replace(node, mark=MergeMark.RESET if key in nullable or node.mark else MergeMark.BLANK)
        return context.read(fields[key], node, key)

    def read(node: Node, context: ValidationContext) -> Node:
        if not isinstance(node.value, dict):
            raise build_type_error(node, f"must be a mapping with keys such as {', '.join(list(fields)[:3])}")
        if missing := [key for key in required if node[key].value in (None, "")]:
            raise ValueError(f"must set {' and '.join(missing)}")
        return node.with_value({key: read_field(key, entry, context) for key, entry in node.value.items()})

    return read


def or_null(validator: Validator) -> Validator:
    return lambda node, context: node if node.value is None else validator(node, context)


def or_short(key: str, validator: Validator) -> Validator:
    """Return a validator that accepts a mapping or a shorthand string. The string is used as the value of `key`."""
    return lambda node, context: validator(
        node.expand(**{key: node.value}) if isinstance(node.value, str) else node, context
    )


def pairs(validator: Validator = scalar_text, *, unset: str | None = "") -> Validator:
    """Return a validator for a mapping or a list of `NAME=value` strings.

    A name without a value gets the value `unset`.
    """

    def read_value(node: Node, context: ValidationContext) -> Node:
        return node.with_value(unset) if node.value is None else validator(node, context)

    def read(node: Node, context: ValidationContext) -> Node:
        if isinstance(node.value, list):
            split = [(item, *item.value.partition("=")) for item in list_of(_pair)(node, context).items]
            node = node.with_value(
                {name: item.derive(value if separator else None) for item, name, separator, value in split if name}
            )
        if not isinstance(node.value, dict):
            raise build_type_error(node, "must be a mapping or a list of NAME=value strings")
        return mapping_of(read_value)(node, context)

    return read


def _pair(node: Node, _: ValidationContext) -> Node:
    if not isinstance(node.value, str):
        raise build_type_error(node, "must be a NAME=value string (quoted if it contains a colon followed by a space)")
    if node.value.startswith("="):
        raise ValueError("must have the form NAME=value, but the name is missing")
    return node
