"""Scrub the pool every month, because damage to a standby or an unread file would otherwise be found too late.

The result is stored outside the pool, and its modification time is the time of the last scrub. Damage is only a
warning: the volumes that still work must not fail over.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from loguru import logger

from cloudless.adapters.btrfs.scrub import limit_scrub_speed, scrub
from cloudless.adapters.host.durable_files import write_durably
from cloudless.agent.state.pool_layout import POOL, POOL_FILE, POOL_ID, POOL_SCRUB
from cloudless.core.model.node_condition import POOL_SCRUB_ERRORS, NodeCondition
from cloudless.ports import Clock

INTERVAL_MS = 30 * 86_400_000
RECHECK_INTERVAL_MS = 86_400_000
POLL_PERIOD_S = 3600.0
_FIX = (
    "Check the disk. The kernel log (`dmesg`) names any damaged files; restore their volumes from a backup, or fail "
    "them over. The scrub is repeated daily until it finds no error"
)


class PoolScrubber:
    """`on_change` is called when `condition` changes."""

    def __init__(self, data_dir: Path, clock: Clock, on_change: Callable[[], None]) -> None:
        self._data_dir = data_dir
        self._clock = clock
        self._on_change = on_change
        self._scrubbed_at_ms = 0
        self.condition: NodeCondition | None = None

    async def run(self, may_start: Callable[[], bool]) -> None:
        """The first check waits for an hour, so that it does not slow down the tasks after a reboot."""
        await self.load()
        while True:
            await self._clock.sleep(POLL_PERIOD_S)
            if may_start():
                await self.scrub_if_due()

    async def load(self) -> None:
        with suppress(OSError):
            self._report(*await asyncio.to_thread(self._read_result))

    async def scrub_if_due(self) -> None:
        if abs(self._clock.wall_ms() - self._scrubbed_at_ms) < (RECHECK_INTERVAL_MS if self.condition else INTERVAL_MS):
            return
        try:
            finding = await self._scrub()
        except BlockingIOError:  # The scrub of a crashed agent is still running.
            return
        logger.log("ERROR" if finding else "INFO", "{}", finding or "a scrub found no errors in the volume pool")
        self._report(finding, self._clock.wall_ms())
        with suppress(OSError):  # The next agent repeats the scrub.
            await asyncio.to_thread(write_durably, self._data_dir / POOL_SCRUB, finding)

    async def _scrub(self) -> str:
        with suppress(OSError):
            await asyncio.to_thread(limit_scrub_speed, self._data_dir / POOL_FILE)
        try:
            corrected, uncorrectable = await scrub(self._data_dir / POOL)
        except BlockingIOError:
            raise
        except OSError as error:
            return f"the volume pool could not be scrubbed: {error.strerror}"
        if not corrected and not uncorrectable:
            return ""
        return f"a scrub found damaged blocks in the volume pool ({uncorrectable} lost, {corrected} repaired)"

    def _read_result(self) -> tuple[str, int]:
        path = self._data_dir / POOL_SCRUB
        if not path.exists():
            return "", (self._data_dir / POOL_ID).stat().st_mtime_ns // 1_000_000
        return path.read_text(encoding="utf-8", errors="replace"), path.stat().st_mtime_ns // 1_000_000

    def _report(self, finding: str, at_ms: int) -> None:
        self._scrubbed_at_ms = at_ms
        if finding != (self.condition.message if self.condition else ""):
            condition = NodeCondition(kind=POOL_SCRUB_ERRORS, message=finding, fix=_FIX, since_ms=at_ms, warning=True)
            self.condition = condition if finding else None
            self._on_change()
