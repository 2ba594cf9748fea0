"""Exponential backoff."""

from __future__ import annotations

import math

_DOUBLINGS_MAX = 64
"""Prevents an overflow after very many failures."""


def compute_backoff(failures: int, first: float, maximum: float = math.inf) -> float:
    """Return the delay before a retry, in the unit of `first`. It is `first` after one failure, and then doubles."""
    return min(first * 2.0 ** min(max(0, failures - 1), _DOUBLINGS_MAX), maximum)
