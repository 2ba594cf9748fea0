"""Check how the CPU time of a function grows with the size of its input.

Two sizes are compared in one run, and only the CPU time of the calling thread counts. The result therefore depends
neither on the speed of the machine nor on its load.
"""

from __future__ import annotations

import gc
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
    """Return the CPU time of one call. Garbage collection is off, because its cost depends on the tests run before."""
    gc.disable()
    try:
        started_s = time.thread_time()
        function(argument)
        return time.thread_time() - started_s
    finally:
        gc.enable()


def assert_linear(function: Callable[[T], object], build_input: Callable[[int], T], size: int) -> None:
    """Fail if the CPU time of `function` grows faster than linearly up to an input of `size`.

    Other processes can inflate CPU time through shared caches and cores. Each comparison therefore measures both sizes
    back to back, and one of three comparisons must be within the limit. Quadratic code exceeds it in all three.
    """
    small, large = build_input(size // GROWTH), build_input(size)
    for _ in range(SAMPLES):
        small_s = min(measure_cpu_s(function, small) for _ in range(SAMPLES))
        large_s = measure_cpu_s(function, large)
        if large_s <= TOLERANCE * GROWTH * small_s + NOISE_S:
            return
    raise AssertionError(f"size {size // GROWTH} took {small_s:.4f} s, size {size} took {large_s:.4f} s: {small!r:.80}")
