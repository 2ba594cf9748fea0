"""What a scalar without quotes is to Compose, and what text Compose makes of it for a container.

That is YAML 1.2 with some habits of 1.1: `no`, `on` and `22:22` are text, but `022` is octal and `1_000` a number.
"""

from __future__ import annotations

import math
import re
from datetime import datetime
from decimal import Decimal

from cloudless.core.compose.resolve.tree import Node

_WORDS: dict[str, bool | float | None] = {
    **dict.fromkeys(("", "~", "null", "Null", "NULL")),
    **dict.fromkeys(("true", "True", "TRUE"), True),
    **dict.fromkeys(("false", "False", "FALSE"), False),
    "-0": -0.0,
    **dict.fromkeys((".nan", ".NaN", ".NAN"), math.nan),
    **{f"{sign}.{word}": float(f"{sign}inf") for sign in ("", "+", "-") for word in ("inf", "Inf", "INF")},
}
_INTEGERS = (
    (re.compile(r"[-+]?0[xX][0-9a-fA-F]{1,64}"), 16),
    (re.compile(r"[-+]?0[oO]?[0-7]{1,64}"), 8),
    (re.compile(r"[-+]?0[bB][01]{1,64}"), 2),
    (re.compile(r"[-+]?(0|[1-9][0-9]{0,19})"), 10),
)
_FLOAT = re.compile(r"[-+]?(\.[0-9]+|[0-9]+(\.[0-9]*)?)([eE][-+]?[0-9]+)?")
_DAY = r"([0-9]{4})-([0-9]{1,2})-([0-9]{1,2})"
_TIME = r"([0-9]{1,2}):([0-9]{1,2}):([0-9]{1,2})(\.[0-9]{1,9})?"
_MOMENT = re.compile(rf"{_DAY}(?:([Tt ]){_TIME}(Z|[-+][0-9]{{2}}:[0-9]{{2}})?)?")
_EXPONENT_FROM = 6


def read_plain(text: str) -> str | bool | int | float | None:
    if text in _WORDS:
        return _WORDS[text]
    if text[0] not in "+-.0123456789":
        return text
    digits = text.replace("_", "")
    for pattern, base in _INTEGERS:
        if pattern.fullmatch(digits) and -(2**63) <= int(digits, base) < 2**64:
            return int(digits, base)
    return float(digits) if _FLOAT.fullmatch(digits) and math.isfinite(float(digits)) else text


def format_scalar(node: Node) -> str:
    """Return a scalar as Go prints it: `1.50` is `1.5`, and a date gets a time of day."""
    value = node.value
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, float):
        return _format_float(value)
    return _format_moment(value) if node.is_plain and value == node.written else str(value)


def _format_float(number: float) -> str:
    if not math.isfinite(number):
        return {"inf": "+Inf", "-inf": "-Inf"}.get(str(number), "NaN")
    exact = Decimal(repr(number)).normalize()
    if -4 <= exact.adjusted() < _EXPONENT_FROM:
        return f"{exact:f}"
    return f"{exact.scaleb(-exact.adjusted()):f}e{exact.adjusted():+03d}"


def _format_moment(text: str) -> str:
    found = _MOMENT.fullmatch(text)
    if not found or (found[4] in ("T", "t")) != bool(found[9]):  # a zone goes with the T, and only with it
        return text
    year, month, day, hour, minute, second = (int(part or 0) for part in found.group(1, 2, 3, 5, 6, 7))
    try:
        moment = datetime(year, month, day, hour, minute, second)
    except ValueError:
        return text
    offset = (found[9] or "Z").replace(":", "")
    return f"{moment}{(found[8] or '').rstrip('0').rstrip('.')} " + (
        "+0000 UTC" if offset == "Z" else f"{offset} {offset}"
    )
