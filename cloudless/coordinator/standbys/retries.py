"""Retry calls to agents after temporary errors."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from cloudless.core.backoff import compute_backoff
from cloudless.errors import CloudlessError
from cloudless.ports import Clock

ATTEMPTS_MAX = 5
RETRY_DELAY_S = 0.5


async def retry(clock: Clock, call: Callable[[], Awaitable[None]], attempts_max: int = ATTEMPTS_MAX) -> None:
    for attempt in range(1, attempts_max + 1):
        try:
            return await call()
        except CloudlessError as error:
            if not error.retryable or attempt == attempts_max:
                raise
        await clock.sleep(compute_backoff(attempt, RETRY_DELAY_S))
