"""Measure the fsync latency of the data disk before etcd starts.

A slow disk does not prevent startup, because even a slow member adds fault tolerance. However, heartbeats that are
faster than the disk cause needless leader elections. The coordinator therefore logs a warning that names the profile to
set on all coordinators.
"""

from __future__ import annotations

import asyncio
from pathlib import Path

from loguru import logger

from cloudless.adapters.host.disk_stats import FsyncTimes, measure_fsync
from cloudless.etcd.timing_profiles import PROFILES

PROBE_TIMEOUT_S = 10.0
SLOW_DISK = "slow-disk"


async def probe_disk(data_dir: Path, profile: str) -> FsyncTimes | None:
    """Measure the fsync latency of the disk that holds `data_dir`. Return None if the measurement fails.

    Log a warning if the disk is too slow for `profile`.
    """
    try:
        async with asyncio.timeout(PROBE_TIMEOUT_S):
            times = await asyncio.to_thread(measure_fsync, data_dir)
    except TimeoutError:
        logger.warning("a durable write to directory {} took longer than {:g} s", data_dir, PROBE_TIMEOUT_S)
        return None
    except OSError as error:
        logger.warning("cannot measure the disk write latency in directory {}: {}", data_dir, error)
        return None
    heartbeat_ms = PROFILES[profile].heartbeat_ms
    if times.median_ms > heartbeat_ms / 2 or times.worst_ms > PROFILES[profile].election_ms / 2:
        logger.warning(
            "the disk is too slow for etcd: median write latency is {:.0f} ms (slowest of {} writes: {:.0f} ms), "
            "and timing profile {} has a heartbeat interval of {} ms{}",
            times.median_ms,
            times.writes,
            times.worst_ms,
            profile,
            heartbeat_ms,
            "" if profile == SLOW_DISK else f"; set CLOUDLESS_PROFILE={SLOW_DISK} on all coordinators",
        )
    return times
