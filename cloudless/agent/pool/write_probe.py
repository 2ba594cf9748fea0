"""Detect a disk whose writes fail or hang. Reads do not reveal that, because they come from the page cache."""

from __future__ import annotations

import asyncio
import errno
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from cloudless.ports import Clock

PERIOD_S = 10.0
TIMEOUT_S = 45
"""The storage of a virtual machine can stall for half a minute and then recover."""
_DISK_ERRORS = (errno.EIO, errno.EROFS)
"""Other errors, such as a full disk, do not show that the disk has failed."""


class WriteProbe:
    """Calls the blocking function `write` periodically. `fault` describes its failure, or is empty."""

    def __init__(self, write: Callable[[], None], clock: Clock) -> None:
        self._write = write
        self._clock = clock
        self._thread = ThreadPoolExecutor(1, "write-probe")
        self.fault = ""

    async def run(self) -> None:
        previous_error = ""
        while True:
            await self._clock.sleep(PERIOD_S)
            writing = asyncio.get_running_loop().run_in_executor(self._thread, self._try_write)
            done, _ = await asyncio.wait({writing}, timeout=TIMEOUT_S)
            if not done:
                self.fault = f"the disk of the volume pool has not completed a write within {TIMEOUT_S} seconds"
            error = await writing
            self.fault = error if previous_error or self.fault else ""  # A single error must not stop the replication.
            previous_error = error

    def _try_write(self) -> str:
        try:
            self._write()
        except OSError as error:
            if error.errno in _DISK_ERRORS:
                return f"the disk of the volume pool rejects writes: {error.strerror}"
        return ""
