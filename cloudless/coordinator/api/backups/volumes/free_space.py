"""Measure the free disk space of the nodes, which is not part of the cluster state."""

from __future__ import annotations

import asyncio
from contextlib import suppress

from cloudless.adapters.grpc.channel import Dialer
from cloudless.coordinator.api.volumes.volume_transfers import VolumeTransfers
from cloudless.core.state import View
from cloudless.errors import CloudlessError

QUERIED_NODES_MAX = 100
TIMEOUT_S = 2.0


async def measure_free_space(view: View, dialer: Dialer) -> dict[str, int]:
    """Return the bytes that each node has available for volumes. A node that does not respond in time is omitted."""
    transfers, free_bytes = VolumeTransfers(view, dialer), dict[str, int]()

    async def measure(node_id: str) -> None:
        with suppress(CloudlessError, TimeoutError):
            async with asyncio.timeout(TIMEOUT_S):
                free_bytes[node_id] = (await transfers.measure(node_id, (), TIMEOUT_S)).free_bytes

    online = sorted(node.id for node in view.nodes.values() if node.reachable)
    await asyncio.gather(*map(measure, online[:QUERIED_NODES_MAX]))
    return free_bytes
