"""Fill in variables, in the values of a Compose file and of an env file.

::

    $A  ${A}               its value; nothing, with a warning, if it is not set
    ${A:-text}  ${A-text}  the text if A is not set (with the colon: or empty)
    ${A:+text}  ${A+text}  the text if A is set (with the colon: and not empty)
    ${A:?text}  ${A?text}  a refusal with that text if A is not set (with the colon: or empty)
    $$                     $

The text may have variables, which are looked at only if it is used. What a variable holds is not read again.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from dataclasses import replace

from cloudless.core.compose.project import KeyPath
from cloudless.core.compose.resolve.findings import Findings
from cloudless.core.compose.resolve.tree import Mark, Node

DEPTH_MAX = 32
LENGTH_MAX = 1 << 20
"""Forty lines of `A=$A$A` would fill any memory."""

_NAME = r"[A-Za-z_][A-Za-z0-9_]*"
_DOLLAR = re.compile(rf"\$(?:(?P<escaped>\$)|(?P<bare>{_NAME})|\{{(?:(?P<name>{_NAME})(?P<sign>\}}|:?[-+?]))?)")
_DOLLAR_IN_VALUE = "has a $ before a name that is not set, and both are left out: single quotes keep them"
_BRACE = re.compile(r"[{}]")
_MALFORMED = (
    "has a ${ that is no variable: write ${NAME} or ${NAME:-default}, and $$ for a $ that the container is to see"
)


def interpolate(node: Node, variables: Mapping[str, str], findings: Findings, path: KeyPath = ()) -> Node:
    """Fill in all values, and no keys. One that is refused counts as not written, so nothing more is said of it."""
    if isinstance(node.value, dict):
        return node.having(
            {key: interpolate(one, variables, findings, (*path, key)) for key, one in node.value.items()}
        )
    if isinstance(node.value, list):
        return node.having([interpolate(one, variables, findings, (*path, at)) for at, one in enumerate(node.value)])
    if not isinstance(node.value, str) or "$" not in node.value:
        return node
    filled = fill_in(node, variables, findings, path)
    return replace(node, mark=Mark.RESET) if filled is None else node.having(filled)


def fill_in(
    node: Node, variables: Mapping[str, str], findings: Findings, path: KeyPath, *, is_secret: bool = False
) -> str | None:
    """Return a text with its variables filled in, None if it is refused."""
    text, place = node.value, node.place

    def warn(name: str) -> None:
        if is_secret and f"${{{name}}}" not in text:  # the name may be the end of `pa$sword`
            findings.warn(place, path, _DOLLAR_IN_VALUE)
        else:
            findings.warn(place, (), f"the variable {name} is not set, so nothing is filled in for it")

    try:
        return _substitute(text, variables, warn, DEPTH_MAX)
    except ValueError as error:
        findings.refuse(place, path, str(error))
        return None


def _substitute(text: str, variables: Mapping[str, str], warn: Callable[[str], None], depth: int) -> str:
    if not depth:
        raise ValueError(f"has variables nested deeper than {DEPTH_MAX} levels: use fewer")
    filled, position = "", 0
    while found := _DOLLAR.search(text, position):
        filled += text[position : found.start()]
        name, sign, position = found["bare"] or found["name"], found["sign"], found.end()
        if found["escaped"]:
            filled += "$"
        elif not name:
            raise ValueError(_MALFORMED)
        elif sign in (None, "}"):
            if name not in variables:
                warn(name)
            filled += variables.get(name, "")
        else:
            end = _find_end(text, position)
            inner, position = text[position:end], end + 1
            value = _choose(name, sign, inner, variables)
            filled += _substitute(inner, variables, warn, depth - 1) if value is None else value
        if len(filled) > LENGTH_MAX:
            raise ValueError(f"is longer than {LENGTH_MAX} characters with its variables: put it into a file")
    return filled + text[position:]


def _choose(name: str, sign: str, inner: str, variables: Mapping[str, str]) -> str | None:
    """Return what stands for a variable with a sign; None if that is the text after the sign."""
    is_set = bool(variables.get(name)) if sign.startswith(":") else name in variables
    if sign.endswith("+"):
        return None if is_set else ""
    if sign.endswith("?") and not is_set:
        state, why = "is empty" if name in variables else "is not set", f" ({inner})" if inner else ""
        raise ValueError(f"needs the variable {name}, which {state}{why}: set it in the environment or in .env")
    return variables[name] if is_set else None


def _find_end(text: str, start: int) -> int:
    """Return where the brace closes that is open at `start`; the last one does, if they are not in pairs."""
    depth = 1
    for brace in _BRACE.finditer(text, start):
        depth += 1 if brace[0] == "{" else -1
        if not depth:
            return brace.start()
    if (last := text.rfind("}", start)) < 0:
        raise ValueError(_MALFORMED)
    return last
