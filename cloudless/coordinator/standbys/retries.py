"""Retry calls to agents after temporary errors."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import TypeVar

from cloudless.core.backoff import compute_backoff
from cloudless.errors import CloudlessError
from cloudless.ports import Clock

ATTEMPTS_MAX = 5
RETRY_DELAY_S = 0.5
_T = TypeVar("_T")


async def retry(clock: Clock, call: Callable[[], Awaitable[_T]], attempts_max: int = ATTEMPTS_MAX) -> _T:
    for attempt in range(1, attempts_max):
        try:
            return await call()
        except CloudlessError as error:
            if not error.retryable:
                raise
        await clock.sleep(compute_backoff(attempt, RETRY_DELAY_S))
    return await call()
