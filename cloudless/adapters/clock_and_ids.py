"""The system clock and the random ID generator."""

from __future__ import annotations

import asyncio
import secrets
import time

_CLOCK = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)  # The client also runs on macOS.


class SystemClock:
    """Implement the `Clock` port with the system clocks.

    CLOCK_BOOTTIME keeps counting while the machine is suspended, so a lease also expires during a suspend.
    """

    def monotonic_s(self) -> float:
        return time.clock_gettime(_CLOCK)

    def wall_ms(self) -> int:
        return time.time_ns() // 1_000_000

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)


class RandomIds:
    """Implement the `IdGenerator` port with random IDs of 16 hex digits, generated in batches of 100."""

    _BYTES = 8
    _BATCH_SIZE = 100

    def __init__(self) -> None:
        self._unused_ids: list[str] = []

    def new(self) -> str:
        if not self._unused_ids:
            digits = secrets.token_hex(self._BYTES * self._BATCH_SIZE)
            self._unused_ids = [
                digits[offset : offset + 2 * self._BYTES] for offset in range(0, len(digits), 2 * self._BYTES)
            ]
        return self._unused_ids.pop()
