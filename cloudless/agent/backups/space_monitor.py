"""Abort an operation that holds temporary data before the node comes under disk pressure."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

from cloudless.adapters.volume_backups.staging_space import StagingSpace
from cloudless.errors import InsufficientDiskSpace

POLL_PERIOD_S = 0.25


@asynccontextmanager
async def abort_if_disk_fills(space: StagingSpace) -> AsyncIterator[None]:
    """Cancel the `with` block and raise InsufficientDiskSpace if the free space approaches the node's reserve."""
    scope = asyncio.timeout(None)

    async def wait_for_shortage() -> InsufficientDiskSpace:
        try:
            while True:
                await asyncio.sleep(POLL_PERIOD_S)
                with suppress(OSError):  # the operation itself reports a broken disk
                    await asyncio.to_thread(space.require)
        except InsufficientDiskSpace as shortage:
            scope.reschedule(0)
            return shortage

    monitor = asyncio.create_task(wait_for_shortage())
    try:
        async with scope:
            yield
    except TimeoutError:
        if scope.expired():
            raise monitor.result() from None
        raise
    finally:
        monitor.cancel()
