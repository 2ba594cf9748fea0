"""Keep the C library's heap of a long-lived process near what is in use.

glibc gives each thread an arena of its own, up to eight a processor, and returns to the system only what is free at an
arena's end. After a burst of work in many threads most of what they hold is free. Other C libraries lack these calls,
and nothing is done there.
"""

from __future__ import annotations

import asyncio
import ctypes

GIVE_BACK_PERIOD_S = 30.0
_M_ARENA_MAX = -8
_LIBC = ctypes.CDLL(None)


def limit_arenas(count: int) -> None:
    """Let all threads share so many arenas. Call it before the first thread starts."""
    if hasattr(_LIBC, "mallopt"):
        _LIBC.mallopt(_M_ARENA_MAX, count)


def give_back() -> None:
    """Return the heap's free pages to the system."""
    if hasattr(_LIBC, "malloc_trim"):
        _LIBC.malloc_trim(ctypes.c_size_t(0))


async def keep_giving_back() -> None:
    """Give back what is free every `GIVE_BACK_PERIOD_S`, until cancelled."""
    while True:
        await asyncio.sleep(GIVE_BACK_PERIOD_S)
        give_back()
