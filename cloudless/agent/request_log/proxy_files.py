"""Apply the age limit of stored requests to the proxy's own files."""

from __future__ import annotations

import asyncio
from pathlib import Path

from loguru import logger

from cloudless.adapters.caddy.request_log_expiry import erase_expired_files
from cloudless.ports import Clock

CHECK_PERIOD_S = 3600.0


async def expire_proxy_files(proxy_dir: Path, age_max_s: float, clock: Clock) -> None:
    while True:
        await clock.sleep(CHECK_PERIOD_S)
        try:
            await asyncio.to_thread(erase_expired_files, proxy_dir, clock.wall_ms() / 1000 - age_max_s)
        except OSError as error:
            logger.warning("cannot erase the expired lines of the proxy's request log: {}", error)
