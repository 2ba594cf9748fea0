"""Tune malloc so that a long-running process returns unused memory to the operating system.

glibc gives each thread its own arena, up to eight per CPU, and returns only the free memory at the end of an arena to
the operating system. After a burst of work in many threads, most of that memory is unused. With other C libraries,
which lack these calls, the functions do nothing.
"""

from __future__ import annotations

import asyncio
import ctypes

TRIM_INTERVAL_S = 30.0
_M_TRIM_THRESHOLD, _M_MMAP_THRESHOLD, _M_ARENA_MAX = -1, -3, -8
_LIBC = ctypes.CDLL(None)


def limit_arenas(count: int) -> None:
    """Limit the number of malloc arenas to `count`. Call this before the first thread starts."""
    if hasattr(_LIBC, "mallopt"):
        _LIBC.mallopt(_M_ARENA_MAX, count)


def reuse_large_buffers() -> None:
    """Keep freed buffers in the heap until `trim_heap` runs, so that a bulk transfer causes few page faults."""
    if hasattr(_LIBC, "mallopt"):
        _LIBC.mallopt(_M_MMAP_THRESHOLD, 4 << 20)
        _LIBC.mallopt(_M_TRIM_THRESHOLD, 32 << 20)


def trim_heap() -> None:
    """Release the free pages of the heap to the operating system."""
    if hasattr(_LIBC, "malloc_trim"):
        _LIBC.malloc_trim(ctypes.c_size_t(0))


async def trim_heap_periodically() -> None:
    """Periodically return free heap memory to the operating system. This runs every `TRIM_INTERVAL_S` seconds until the
    coroutine is canceled.
    """
    while True:
        await asyncio.sleep(TRIM_INTERVAL_S)
        trim_heap()
