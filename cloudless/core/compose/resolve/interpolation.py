"""Interpolate variables in the values of Compose files and env files.

::

    $A  ${A}               the value of A; an empty string and a warning if A is unset
    ${A:-text}  ${A-text}  `text` if A is unset (or empty, with the colon)
    ${A:+text}  ${A+text}  `text` if A is set (and not empty, with the colon)
    ${A:?text}  ${A?text}  an error containing `text` if A is unset (or empty, with the colon)
    $$                     a literal $

`text` may contain variables, which are only evaluated if `text` is used. The value of a variable is not interpolated
again.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Any

from cloudless.core.compose.project import KeyPath
from cloudless.core.compose.resolve.diagnostics import Diagnostics
from cloudless.core.compose.resolve.document_tree import MergeMark, Node

DEPTH_MAX = 32
LENGTH_MAX = 1 << 20
"""The maximum length of an interpolated value. Without a limit, forty lines of `A=$A$A` would exhaust memory."""

_NAME = r"[A-Za-z_][A-Za-z0-9_]*"
_DOLLAR = re.compile(rf"\$(?:(?P<escaped>\$)|(?P<bare>{_NAME})|\{{(?:(?P<name>{_NAME})(?P<sign>\}}|:?[-+?]))?)")
_DOLLAR_IN_VALUE = (
    "the value refers to a variable that is not set, so the reference was replaced with an empty string; to keep a "
    "literal $, put the value in single quotes"
)
_BRACE = re.compile(r"[{}]")
_MALFORMED = (
    "invalid interpolation syntax; write ${NAME} or ${NAME:-default}, or use $$ to pass a literal $ to the container"
)


def interpolate(node: Node, variables: Mapping[str, str], findings: Diagnostics, path: KeyPath = ()) -> Node:
    """Substitute variables in all values of a YAML tree. Mapping keys are left unchanged.

    An invalid value is treated as absent, so that it causes no further errors.
    """
    if isinstance(node.value, dict):
        return node.with_value(
            {key: interpolate(child, variables, findings, (*path, key)) for key, child in node.value.items()}
        )
    if isinstance(node.value, list):
        return node.with_value(
            [interpolate(child, variables, findings, (*path, index)) for index, child in enumerate(node.value)]
        )
    if not isinstance(node.value, str) or "$" not in node.value:
        return node
    result = interpolate_string(node, variables, findings, path)
    return replace(node, mark=MergeMark.RESET) if result is None else result


def interpolate_string(
    node: Node, variables: Mapping[str, str], findings: Diagnostics, path: KeyPath, *, is_secret: bool = False
) -> Node | None:
    """Substitute variables in a YAML string value. Return the result, or None if the substitution fails."""
    text, place = node.value, node.place
    empty: list[str] = []

    def record(name: str, replacement: str, has_operator: bool) -> None:
        is_unset = name not in variables and not has_operator
        may_be_literal = is_unset and f"${{{name}}}" not in text  # The name may be part of a secret, as in `pa$sword`.
        if may_be_literal and is_secret:
            findings.warn(place, path, _DOLLAR_IN_VALUE)
            return
        if not has_operator:
            findings.required_variables.add(name)
        if is_unset:
            findings.add_unset_variable(place, name)
        if variables.get(name):
            findings.set_variables.add(name)
            definition = findings.definitions.get(name)
            if definition is not None and definition.value == replacement:
                empty.extend(definition.empty_variables)
        elif not replacement and (name.isupper() or not may_be_literal):
            empty.append(name)

    try:
        value = _substitute(text, variables, record, DEPTH_MAX)
    except ValueError as error:
        findings.add_error(place, path, str(error))
        return None
    return replace(node, value=value, empty_variables=tuple(dict.fromkeys(empty)))


def list_references(text: str) -> set[str]:
    """Return the names of the variables that a text refers to."""
    return {name for match in _DOLLAR.finditer(text) if (name := match["bare"] or match["name"])}


def escape_values(value: Any) -> Any:
    """Return a string, list or mapping that interpolation turns into `value`."""
    if isinstance(value, Mapping):
        return {key: escape_values(child) for key, child in value.items()}
    if isinstance(value, list):
        return list(map(escape_values, value))
    return value.replace("$", "$$") if isinstance(value, str) else value


def _substitute(text: str, variables: Mapping[str, str], record: Callable[[str, str, bool], None], depth: int) -> str:
    if not depth:
        raise ValueError(f"variables are nested more than {DEPTH_MAX} levels deep; reduce the nesting")
    result, position = "", 0
    while match := _DOLLAR.search(text, position):
        result += text[position : match.start()]
        name, operator, position = match["bare"] or match["name"], match["sign"], match.end()
        if match["escaped"]:
            result += "$"
        elif not name:
            raise ValueError(_MALFORMED)
        elif operator in (None, "}"):
            record(name, variables.get(name, ""), False)
            result += variables.get(name, "")
        else:
            end = _find_closing_brace(text, position)
            operand, position = text[position:end], end + 1
            value = _evaluate_operator(name, operator, operand, variables)
            if value is None:
                value = _substitute(operand, variables, record, depth - 1)
            record(name, value, True)
            result += value
        if len(result) > LENGTH_MAX:
            raise ValueError(
                f"the value is longer than {LENGTH_MAX} characters after interpolation; store it in a file instead"
            )
    return result + text[position:]


def _evaluate_operator(name: str, operator: str, operand: str, variables: Mapping[str, str]) -> str | None:
    """Evaluate a variable expression that contains an operator, such as `${NAME:-default}`. Return None if the text
    after the operator should be used.
    """
    is_set = bool(variables.get(name)) if operator.startswith(":") else name in variables
    if operator.endswith("+"):
        return None if is_set else ""
    if operator.endswith("?") and not is_set:
        detail = f" ({operand})" if operand else ""
        if name in variables:
            raise ValueError(f"the required variable {name} is empty{detail}; set it in the environment or in .env")
        raise ValueError(f"the required variable {name} is not set{detail}; set it in the environment or in .env")
    return variables[name] if is_set else None


def _find_closing_brace(text: str, start: int) -> int:
    """Return the index of the brace that closes the expression at `start`.

    If the braces are unbalanced, the last closing brace is used.
    """
    depth = 1
    for brace in _BRACE.finditer(text, start):
        depth += 1 if brace[0] == "{" else -1
        if not depth:
            return brace.start()
    if (last := text.rfind("}", start)) < 0:
        raise ValueError(_MALFORMED)
    return last
