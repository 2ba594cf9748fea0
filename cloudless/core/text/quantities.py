"""Parse and format quantities with units, such as `500m`, `1Gi` and `1m30s`.

The parsers return seconds or whole units (millicores, MiB). Amounts are rounded up, so that a task never gets less than
it requested. `M` and `MB` are 10**6 bytes, and `Mi` and `MiB` are 2**20 bytes. These units are case-insensitive. An
amount without a unit is in MiB, unless it is so large that it can only be in bytes. Every parser raises ValueError with
a description of the expected format.
"""

from __future__ import annotations

import math
import re
from fractions import Fraction

from cloudless.core import unit_formatting

CPU_MILLICORES_MAX = 1_024_000
MEMORY_MB_MAX = 64 * 1024 * 1024
STORAGE_MB_MAX = 1024 * 1024 * 1024
MEMORY_BYTES_FROM, STORAGE_BYTES_FROM = 1 << 22, 1 << 26
"""The thresholds from which a number without a unit is interpreted as bytes.

In MiB, these numbers would mean 4 TiB of memory or 64 TiB of storage for a single task.
"""
DURATION_MAX_S = 10**12

_TEXT_LENGTH_MAX = 32
_NUMBER = r"(\d{1,15}(?:\.\d{1,9})?)"
_CPU = re.compile(_NUMBER + r"(m?)")
_BYTES = re.compile(_NUMBER + r" ?(?:([kmgtpe])(i?)b?|(b))?", re.IGNORECASE)
_DIGITS = re.compile(r"\d{1,15}")
_UNIT = r" ?(ms|s|sec|m|min|h|d|w)"
_DURATION = re.compile(rf"(?:\d{{1,12}}(?:\.\d{{1,9}})?{_UNIT}(?: (?=\d)|(?=\d|$)))+")
_DURATION_PART = re.compile(_NUMBER + _UNIT + r"(?![a-z])")
_PREFIXES = "kmgtpe"

_UNIT_SECONDS: dict[str, Fraction] = {
    "ms": Fraction(1, 1000),
    "s": Fraction(1),
    "sec": Fraction(1),
    "m": Fraction(60),
    "min": Fraction(60),
    "h": Fraction(3600),
    "d": Fraction(86_400),
    "w": Fraction(604_800),
}


def parse_cpu_millicores(value: object) -> int:
    """Parse a CPU quantity such as `500m`, `1`, `0.5` or `"0.5"` into millicores."""
    requirement = 'must be a number of cores (such as 0.5 or 2) or millicores (such as "500m")'
    if isinstance(value, str):
        match = _CPU.fullmatch(value) if len(value) <= _TEXT_LENGTH_MAX else None
        if match is None:
            raise ValueError(requirement)
        cores = Fraction(match[1]) * (1 if match[2] else 1000)
    else:
        cores = _number(value, requirement) * 1000
    return _bounded(cores, CPU_MILLICORES_MAX, f"{CPU_MILLICORES_MAX // 1000} cores")


def parse_memory_mb(value: object) -> int:
    """Parse a memory size such as `128Mi`, `1Gi` or `512M` into MiB.

    An integer without a unit is in MiB, or in bytes if it is at least `MEMORY_BYTES_FROM`.
    """
    return _parse_bytes(value, MEMORY_MB_MAX, MEMORY_BYTES_FROM)


def parse_storage_mb(value: object) -> int:
    """Parse a storage size such as `10Gi` into MiB.

    An integer without a unit is in MiB, or in bytes if it is at least `STORAGE_BYTES_FROM`.
    """
    return _parse_bytes(value, STORAGE_MB_MAX, STORAGE_BYTES_FROM)


def parse_size_bytes(value: object) -> int:
    """Parse a size such as `10Mi`, `500k` or `100B` into bytes.

    Every value except 0 needs a unit, because a plain number means MiB in manifests but bytes in proxy configurations.
    """
    if value in (0, "0"):
        return 0
    match = _BYTES.fullmatch(value) if isinstance(value, str) and len(value) <= _TEXT_LENGTH_MAX else None
    if match is None or not (match[2] or match[4]):
        raise ValueError('must be a size with a unit, such as "10Mi" or "500k"')
    return _bounded(Fraction(match[1]) * _unit_bytes(match), 1 << 40, "1Ti")


def parse_duration_s(value: object) -> float:
    """Parse a duration such as `1s`, `500ms` or `1m30s` into seconds. A plain number is in seconds."""
    requirement = 'must be a duration, like "1s", "500ms", "1m30s", or a number of seconds'
    if isinstance(value, str) and re.fullmatch(_NUMBER, value):
        return parse_duration_s(float(value))
    if not isinstance(value, str):
        seconds = _number(value, requirement)
        if seconds > DURATION_MAX_S:
            raise ValueError(f"must be at most {DURATION_MAX_S} seconds")
        return float(seconds)
    if len(value) > _TEXT_LENGTH_MAX or not _DURATION.fullmatch(value):
        raise ValueError(requirement)
    return float(sum(Fraction(number) * _UNIT_SECONDS[unit] for number, unit in _DURATION_PART.findall(value)))


def format_cpu(millicores: int) -> str:
    """Format a number of millicores as a CPU quantity, such as `500m`."""
    return f"{millicores}m"


def format_mb(mb: int) -> str:
    """Format a size in MiB with the largest unit that gives an integer, such as `1Gi` or `1536Mi`."""
    if mb and mb % (1024 * 1024) == 0:
        return f"{mb // (1024 * 1024)}Ti"
    return f"{mb // 1024}Gi" if mb and mb % 1024 == 0 else f"{mb}Mi"


def format_bytes(size: int) -> str:
    """Format a size in bytes with the largest unit that gives an integer, such as `10Mi`, `500k` or `100B`."""
    units = (("Gi", 1 << 30), ("G", 10**9), ("Mi", 1 << 20), ("M", 10**6), ("Ki", 1 << 10), ("k", 1000), ("B", 1))
    return next(f"{size // factor}{unit}" for unit, factor in units if size % factor == 0)


def format_size(size_bytes: int) -> str:
    """Format a size in bytes with the same decimal units as Docker."""
    return unit_formatting.size(size_bytes, unit_formatting.DECIMAL_UNITS)


def _unit_bytes(match: re.Match[str]) -> int:
    power = _PREFIXES.index(match[2].lower()) + 1 if match[2] else 0
    return int((1024 if match[3] else 1000) ** power)


def _parse_bytes(value: object, mb_max: int, bytes_from: int) -> int:
    requirement = 'must be a size (such as "128Mi", "1Gi" or "512M") or a whole number of MiB'
    if isinstance(value, str) and _DIGITS.fullmatch(value):
        value = int(value)
    if isinstance(value, str):
        match = _BYTES.fullmatch(value) if len(value) <= _TEXT_LENGTH_MAX else None
        if match is None:
            raise ValueError(requirement)
        amount = Fraction(match[1])
        if match[2] or match[4]:
            amount *= Fraction(_unit_bytes(match), 1 << 20)
    elif isinstance(value, int) and not isinstance(value, bool):
        amount = Fraction(value, 1 << 20) if value >= bytes_from else Fraction(value)
    else:
        raise ValueError(requirement)
    return _bounded(amount, mb_max, format_mb(mb_max))


def _number(value: object, requirement: str) -> Fraction:
    if isinstance(value, bool) or not isinstance(value, int | float):
        raise ValueError(requirement)
    if isinstance(value, float) and not math.isfinite(value):
        raise ValueError("must be a finite number")
    if value < 0:
        raise ValueError("must not be negative")
    # Convert a float through its shortest decimal form, so that 0.1 is exactly one tenth and is not rounded up.
    return Fraction(value) if isinstance(value, int) else Fraction(repr(value))


def _bounded(amount: Fraction, maximum: int, maximum_text: str) -> int:
    if amount < 0:
        raise ValueError("must not be negative")
    if amount > maximum:
        raise ValueError(f"must be at most {maximum_text}")
    return math.ceil(amount)
