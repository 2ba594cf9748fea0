"""Detect a disk whose writes fail or hang. Reads do not reveal that, because they come from the page cache."""

from __future__ import annotations

import asyncio
import errno
import os
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

from cloudless.ports import Clock

PERIOD_S = 10.0
CONFIRMATION_DELAY_S = 2.0
"""The time until a failed write is repeated. A single error is not reported."""
TIMEOUT_S = 45
"""The storage of a virtual machine can stall for half a minute and then recover."""
_DISK_ERRORS = (errno.EIO, errno.EROFS)
"""Other errors, such as a full disk, do not show that the disk has failed."""
_BLOCK_BYTES = 4096


class WriteFailure(NamedTuple):
    """`symptom` follows the name of the disk. At `since_ms`, writes had already been failing for `unwritable_ms`."""

    symptom: str
    since_ms: int
    unwritable_ms: int


def write_test_block(path: Path) -> None:
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_DSYNC, 0o600)
    try:
        os.write(descriptor, bytes(_BLOCK_BYTES))
    finally:
        os.close(descriptor)


class WriteProbe:
    """Calls the blocking function `write` periodically, and `on_change` when `failure` changes."""

    def __init__(self, write: Callable[[], None], clock: Clock, on_change: Callable[[], None]) -> None:
        self._write = write
        self._clock = clock
        self._on_change = on_change
        self._thread = ThreadPoolExecutor(1, "write-probe")
        self.failure: WriteFailure | None = None

    async def run(self) -> None:
        previous_error = ""
        while True:
            await self._clock.sleep(CONFIRMATION_DELAY_S if previous_error else self._compute_delay_s())
            writing = asyncio.get_running_loop().run_in_executor(self._thread, self._try_write)
            if not await _wait_for_write(writing):
                self._report(f"has not completed a write within {TIMEOUT_S} seconds", TIMEOUT_S)
            error = await writing
            if previous_error or self.failure:
                self._report(error, CONFIRMATION_DELAY_S)
            previous_error = error

    def _compute_delay_s(self) -> float:
        """All probes write at the same time, so that they share one commit of the file system's journal."""
        return PERIOD_S - self._clock.monotonic_s() % PERIOD_S

    def _report(self, symptom: str, unwritable_s: float) -> None:
        first = self.failure or WriteFailure(symptom, self._clock.wall_ms(), round(unwritable_s * 1000))
        failure = first._replace(symptom=symptom) if symptom else None
        if failure != self.failure:
            self.failure = failure
            self._on_change()

    def _try_write(self) -> str:
        try:
            self._write()
        except OSError as error:
            if error.errno in _DISK_ERRORS:
                return f"rejects writes: {error.strerror}"
        return ""


async def _wait_for_write(writing: asyncio.Future[str]) -> bool:
    """Count the seconds, so that a pause of the agent is not mistaken for a hung disk."""
    for _ in range(TIMEOUT_S):
        if not writing.done():
            await asyncio.wait({writing}, timeout=1)
    return writing.done()
