"""Track which nodes have applied each update to the service discovery data (the service map). An update is complete
when all reachable nodes have applied it.

Agents send acknowledgments to their primary coordinator. A coordinator that has a waiting caller requests the
acknowledgments of its peers in its peer heartbeats. Nothing is exchanged while no caller is waiting, and nothing is
written to the store. Agents that do not support the service map are ignored.

Each acknowledgment also lists the *busy* tasks, which have left the map and still have requests in flight from the
node's proxy. The list travels with the acknowledgment, so it is never older than the applied revision.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping

from cloudless.coordinator.agents.service_map.agent_updates import MapFeed
from cloudless.core.state import View
from cloudless.ports import Clock
from cloudless.rpc.v1.peer_pb2 import PeerBeat, PeerBeatAck

POLL_PERIOD_S = 0.025
POLL_DELAY_PER_NODE_S = 0.0001


class MapProgress:
    """Tracks the propagation of the service map to all nodes.

    `propagated_revision` is the revision that all nodes had applied at the last poll. It is only updated while `run` is
    running.
    """

    def __init__(self, view: View, feeds: Mapping[str, MapFeed], clock: Clock) -> None:
        self.propagated_revision = 0
        self.is_awaited = False
        self._view = view
        self._feeds = feeds
        self._clock = clock
        self._applied: dict[str, int] = {}
        self._busy_by_proxy: dict[str, tuple[str, ...]] = {}
        self._busy_by_node: dict[str, tuple[str, ...]] = {}
        self._requesting_peers: set[str] = set()
        self._waiting = 0
        self._poll_requested = asyncio.Event()

    async def wait_applied(self, revision: int, timeout_s: float) -> bool:
        """Wait until all reachable nodes have applied the network configuration for a store revision. The configuration
        consists of the service map and the proxy secrets.

        Return False if the timeout expires first.
        """
        deadline_s = self._clock.monotonic_s() + timeout_s
        self._waiting += 1
        self.request_poll()
        try:
            while self.propagated_revision < revision and self._clock.monotonic_s() < deadline_s:
                await self._clock.sleep(POLL_PERIOD_S)
        finally:
            self._waiting -= 1
        return self.propagated_revision >= revision

    def list_busy_tasks(self, node_id: str) -> tuple[str, ...]:
        """Return the IDs of the tasks on a node that had requests in flight from any proxy at the last poll."""
        return self._busy_by_node.get(node_id, ())

    def request_poll(self) -> None:
        """Start polling to check how up to date each node's service discovery data is. Call this when a request starts
        to wait for a revision.
        """
        self._poll_requested.set()

    async def run(self) -> None:
        while True:
            await self._poll_requested.wait()
            self._poll()
            if not self.is_awaited:
                self._poll_requested.clear()
            await self._clock.sleep(POLL_PERIOD_S + POLL_DELAY_PER_NODE_S * len(self._view.nodes))

    def add_to_heartbeat(self, beat: PeerBeat | PeerBeatAck, peer_id: str) -> None:
        """Add the propagation progress of service discovery updates to a heartbeat that is sent to another coordinator.

        The message states whether this coordinator needs the peer's progress. It includes the revisions that the local
        agents have applied if the peer has requested them.
        """
        beat.map_awaited = self.is_awaited
        if peer_id not in self._requesting_peers:
            return
        self._requesting_peers.remove(peer_id)
        by_progress: dict[tuple[int, tuple[str, ...]], list[str]] = {}
        for node_id, feed in self._feeds.items():
            by_progress.setdefault((feed.find_applied_revision(), feed.busy_task_ids), []).append(node_id)
        for (revision, busy_task_ids), node_ids in by_progress.items():
            beat.map_applied.add(revision=revision, node_ids=node_ids, busy_task_ids=busy_task_ids)

    def handle_heartbeat(self, beat: PeerBeat | PeerBeatAck) -> None:
        if beat.map_awaited and beat.coordinator_id in self._view.coordinators:
            self._requesting_peers.add(beat.coordinator_id)
        for applied in beat.map_applied:
            for node_id in applied.node_ids:
                if node_id in self._applied and applied.revision >= self._applied[node_id]:
                    self._applied[node_id] = applied.revision
                    self._busy_by_proxy[node_id] = tuple(applied.busy_task_ids)

    def _poll(self) -> None:
        self._applied = {
            node.id: self._find_applied(node.id)
            for node in self._view.nodes.values()
            if node.reachable and node.info is not None
        }
        self.propagated_revision = min(self._applied.values(), default=self._view.revision)
        self._collect_busy_tasks()
        self.is_awaited = self._waiting > 0
        for feed in self._feeds.values():
            if feed.awaited_revision:
                self.is_awaited = True
                if feed.is_spread_due(self.propagated_revision, self.list_busy_tasks(feed.node_id)):
                    feed.wake()

    def _collect_busy_tasks(self) -> None:
        reported = self._busy_by_proxy | {node_id: feed.busy_task_ids for node_id, feed in self._feeds.items()}
        self._busy_by_proxy = {node_id: busy for node_id, busy in reported.items() if busy and node_id in self._applied}
        self._busy_by_node = {}
        for task_id in sorted({task_id for busy in self._busy_by_proxy.values() for task_id in busy}):
            if (task := self._view.tasks.get(task_id)) is not None:
                node_id = task.desired.node_id
                self._busy_by_node[node_id] = (*self.list_busy_tasks(node_id), task_id)

    def _find_applied(self, node_id: str) -> int:
        feed = self._feeds.get(node_id)
        return max(self._applied.get(node_id, 0), feed.find_applied_revision() if feed else 0)
