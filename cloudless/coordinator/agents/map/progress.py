"""Know which revision of the service map every reachable node has applied.

Agents acknowledge to their primary coordinator. One at which somebody waits asks the others with its beats; while
nobody waits nothing is said. None of it reaches the store. Agents that get no map are not waited for.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping

from cloudless.coordinator.agents.map.feed import MapFeed
from cloudless.core.state import View
from cloudless.core.tasks.node_features import SERVICE_MAP
from cloudless.ports import Clock
from cloudless.rpc.v1.peer_pb2 import PeerBeat, PeerBeatAck

LOOK_PERIOD_S = 0.025
LOOK_PAUSE_A_NODE_S = 0.0001


class MapProgress:
    """`spread_revision` is what all nodes had at the last look. `run` it."""

    def __init__(self, view: View, feeds: Mapping[str, MapFeed], clock: Clock) -> None:
        self.spread_revision = 0
        self.is_awaited = False
        self._view = view
        self._feeds = feeds
        self._clock = clock
        self._applied: dict[str, int] = {}
        self._askers: set[str] = set()
        self._waiting = 0
        self._asked = asyncio.Event()

    async def wait_applied(self, revision: int, timeout_s: float) -> bool:
        """Return whether every reachable node has applied the map and the proxies' secrets of `revision` in time."""
        deadline_s = self._clock.monotonic_s() + timeout_s
        self._waiting += 1
        self.look_soon()
        try:
            while self.spread_revision < revision and self._clock.monotonic_s() < deadline_s:
                await self._clock.sleep(LOOK_PERIOD_S)
        finally:
            self._waiting -= 1
        return self.spread_revision >= revision

    def look_soon(self) -> None:
        """Somebody has begun to wait."""
        self._asked.set()

    async def run(self) -> None:
        while True:
            await self._asked.wait()
            self._look()
            if not self.is_awaited:
                self._asked.clear()
            await self._clock.sleep(LOOK_PERIOD_S + LOOK_PAUSE_A_NODE_S * len(self._view.nodes))

    def fill(self, beat: PeerBeat | PeerBeatAck, to: str) -> None:
        """Add our question to a beat, and the answer to that of the coordinator `to`."""
        beat.map_awaited = self.is_awaited
        if to not in self._askers:
            return
        self._askers.remove(to)
        by_revision: dict[int, list[str]] = {}
        for node_id, feed in self._feeds.items():
            by_revision.setdefault(feed.find_applied_revision(), []).append(node_id)
        for revision, node_ids in by_revision.items():
            beat.map_applied.add(revision=revision, node_ids=node_ids)

    def take(self, beat: PeerBeat | PeerBeatAck) -> None:
        if beat.map_awaited and beat.coordinator_id in self._view.coordinators:
            self._askers.add(beat.coordinator_id)
        for applied in beat.map_applied:
            for node_id in applied.node_ids:
                if node_id in self._applied:
                    self._applied[node_id] = max(self._applied[node_id], applied.revision)

    def _look(self) -> None:
        self._applied = {
            node.id: self._find_applied(node.id)
            for node in self._view.nodes.values()
            if node.reachable and node.info is not None and SERVICE_MAP in node.info.capabilities
        }
        self.spread_revision = min(self._applied.values(), default=self._view.revision)
        self.is_awaited = self._waiting > 0
        for feed in self._feeds.values():
            if feed.awaited_revision:
                self.is_awaited = True
                if feed.awaited_revision <= self.spread_revision:
                    feed.wake()

    def _find_applied(self, node_id: str) -> int:
        feed = self._feeds.get(node_id)
        return max(self._applied.get(node_id, 0), feed.find_applied_revision() if feed else 0)
