"""Query agents for volume sizes on a best-effort basis.

A slow or unreachable node does not cause the call to fail.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from contextlib import suppress
from typing import Protocol

from cloudless.coordinator.api.volumes.volume_transfers import DiskUsage
from cloudless.core.volumes.status import VolumeStatus
from cloudless.errors import CloudlessError

TIMEOUT_S = 5.0
CONCURRENCY_MAX = 8


class Measurer(Protocol):
    """Interface for querying an agent for the sizes of its volumes."""

    async def measure(self, node_id: str, volume_ids: Iterable[str], timeout_s: float) -> DiskUsage: ...


async def measure_sizes(
    measurer: Measurer, volumes: Iterable[VolumeStatus], timeout_s: float
) -> dict[tuple[str, str], int]:
    """Return volume sizes in bytes, keyed by (node ID, volume ID).

    Volumes that are not measured before the timeout are omitted.
    """
    sizes: dict[tuple[str, str], int] = {}
    semaphore = asyncio.Semaphore(CONCURRENCY_MAX)

    async def measure(volume: VolumeStatus) -> None:
        # One call per volume, so that a volume with many files does not delay the results for the other volumes.
        with suppress(CloudlessError, KeyError):
            async with semaphore:
                measured = await measurer.measure(volume.node_id, [volume.id], TIMEOUT_S)
            sizes[volume.node_id, volume.id] = measured.size_bytes[volume.id]

    with suppress(TimeoutError):
        async with asyncio.timeout(min(timeout_s, TIMEOUT_S)):
            await asyncio.gather(*map(measure, volumes))
    return sizes
