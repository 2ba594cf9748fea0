"""Amounts of a resolved project as a manifest writes them."""

from __future__ import annotations

import math
import re

from cloudless.core.text.quantities import format_mb

_DURATION_PART = re.compile(r"([0-9.]+)(ns|us|µs|ms|s|m|h)")
_UNITS_S = {"ns": 1e-9, "us": 1e-6, "µs": 1e-6, "ms": 1e-3, "s": 1, "m": 60, "h": 3600}


def is_number(value: object) -> bool:
    """Return whether a value is a whole number, written in digits, and short enough to mean one."""
    return re.fullmatch(r"[0-9]{1,18}", str(value)) is not None


def to_seconds(duration: object) -> int | float:
    """Return the seconds of a duration like `1m30s`."""
    total = round(sum(float(number) * _UNITS_S[unit] for number, unit in _DURATION_PART.findall(str(duration))), 3)
    return int(total) if total == int(total) else total


def to_amount(size_bytes: int | str) -> str:
    """Return a number of bytes as whole MiB, rounded up."""
    return format_mb(math.ceil(int(size_bytes) / 2**20))


def to_millicores(cores: float | str) -> str:
    return f"{math.ceil(round(float(cores) * 1000, 3))}m"
