"""Check how the CPU time of a function grows with the size of its input.

Two sizes are compared in one run, and only the CPU time of the calling thread counts. The result therefore depends
neither on the speed of the machine nor on its load. Absolute figures come from `scripts/bench inputs`.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import TypeVar

T = TypeVar("T")

GROWTH = 8
"""The large input is this many times the size of the small input."""
TOLERANCE = 3
"""Linear code takes 8 times as long and quadratic code 64 times. The limit is 24 times."""
NOISE_S = 0.1
SAMPLES = 3


def measure_cpu_s(function: Callable[[T], object], argument: T) -> float:
    """Return the CPU time of one call."""
    started_s = time.thread_time()
    function(argument)
    return time.thread_time() - started_s


def assert_linear(function: Callable[[T], object], build_input: Callable[[int], T], size: int) -> None:
    """Fail if the CPU time of `function` grows faster than linearly up to an input of `size`.

    The fastest of three samples counts for each size, because a garbage collection can inflate a single sample.
    """
    small, large = build_input(size // GROWTH), build_input(size)
    small_s = min(measure_cpu_s(function, small) for _ in range(SAMPLES))
    limit_s = TOLERANCE * GROWTH * small_s + NOISE_S
    assert any(measure_cpu_s(function, large) <= limit_s for _ in range(SAMPLES)), (
        f"size {size // GROWTH} took {small_s:.4f} s, and size {size} took more than {limit_s:.4f} s: {small!r:.80}"
    )
