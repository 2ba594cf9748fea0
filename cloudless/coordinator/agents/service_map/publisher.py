"""Send service discovery data (the service map) to agents. Each agent receives the map from its primary coordinator
only.

The map precedes assignments, so that a task's service exists when the task starts. Assignments are delayed only for a
limited time, because tasks must be started and stopped even if the map cannot be delivered.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping

from cloudless.coordinator.agents.agent_session import AgentSession
from cloudless.coordinator.agents.proxy_secrets import ProxySecretsBuilder
from cloudless.coordinator.agents.secrets import DecryptSecret
from cloudless.coordinator.agents.service_map.agent_updates import MapFeed
from cloudless.coordinator.agents.service_map.propagation import MapProgress
from cloudless.coordinator.agents.service_map.proxy_secret_cache import SecretsSource
from cloudless.coordinator.agents.service_map.serialized_entry_cache import MapSource
from cloudless.coordinator.state.cluster_state_replica import Replica
from cloudless.core.state import Applied
from cloudless.ports import Clock
from cloudless.rpc.v1.agent_pb2 import CoordinatorMessage
from cloudless.rpc.v1.service_map_pb2 import HeldMap, MapStatus

ASSIGNMENT_DELAY_MAX_S = 3.0
FIRST_ASSIGNMENT_DELAY_MAX_S = 30.0
"""Maximum delay of assignments for a node that has no service map yet.

The delay is longer because a node without a map does not protect the private ports of its tasks.
"""
NOTIFY_INTERVAL_S = 0.02
DELAY_PER_SESSION_S = 0.003
"""Delay per notified session, which limits map updates to one sixth of the CPU time.

An update and its acknowledgment cost about as much as a heartbeat.
"""
NOTIFY_BATCH_SIZE = 20


class MapPublisher:
    """Maintains this coordinator's service map and publishes it to subscribed sessions.

    Updates are only published while `run` is running.
    """

    def __init__(self, replica: Replica, clock: Clock, domain: str, decrypt_secret: DecryptSecret | None) -> None:
        self._replica = replica
        self._clock = clock
        self._source = MapSource(replica.machine, domain)
        self._secrets = SecretsSource(replica.machine, ProxySecretsBuilder(decrypt_secret), clock)
        self._feeds: dict[str, MapFeed] = {}
        self._stale = asyncio.Event()
        self._due = asyncio.Event()
        self._blocked_feeds: dict[str, MapFeed] = {}
        self.progress = MapProgress(replica.machine, self._feeds, clock)

    async def run(self) -> None:
        await self._replica.loaded.wait()
        stop_listening = self._replica.listen(self._on_applied)
        try:
            self._source.start()
            async with asyncio.TaskGroup() as group:
                group.create_task(self._secrets.run(self._due.set), name="map-secrets")
                group.create_task(self._derive(), name="map-derive")
                group.create_task(self._notify_sessions(), name="map-announce")
                group.create_task(self.progress.run(), name="map-progress")
        finally:
            self._source.stop()
            stop_listening()

    def set_coordinators(self, coordinators: Mapping[str, str]) -> None:
        """Replace the coordinator addresses in the service discovery data. `coordinators` includes coordinators that
        are down.
        """
        self._source.set_coordinators(coordinators)
        self._stale.set()

    def subscribe(self, session: AgentSession, agent_map: HeldMap) -> None:
        """Cancel an agent's subscription to service discovery updates, and resubscribe the agent if this is its primary
        session. This is needed after the session's role changes.
        """
        self.unsubscribe(session)
        if session.primary and not session.shed_reason:
            sources = (self._replica, self._source, self._secrets)
            session.feed = MapFeed(session.node_id, agent_map, self._clock.monotonic_s(), session.wake.set, sources)
            self._feeds[session.node_id] = session.feed

    def unsubscribe(self, session: AgentSession) -> None:
        if session.feed is not None and self._feeds.get(session.node_id) is session.feed:
            del self._feeds[session.node_id]
        session.feed = None

    def handle_status(self, session: AgentSession, status: MapStatus) -> None:
        if session.feed is not None:
            session.feed.handle_status(status)
            if status.awaited_revision:
                self.progress.request_poll()

    def build_messages(self, session: AgentSession) -> list[CoordinatorMessage]:
        """Return the service discovery messages that are ready to be sent to the agent of `session`.

        A large update is returned one chunk at a time, so that heartbeats can be acknowledged between the chunks.
        """
        feed = session.feed
        if feed is None:
            return []
        messages = []
        if update := feed.build_update():
            messages.append(CoordinatorMessage(map_update=update))
            feed.wake()
        if spread := feed.build_spread(self.progress.propagated_revision, self.progress.list_busy_tasks(feed.node_id)):
            messages.append(CoordinatorMessage(map_spread=spread))
        return messages

    def blocks_assignments(self, session: AgentSession) -> bool:
        """Return whether an agent's task assignments must be delayed until its service discovery data is up to date."""
        feed, now_s = session.feed, self._clock.monotonic_s()
        if feed is None:
            return False
        if not feed.behind:
            feed.blocked_since_s = None
            return False
        feed.blocked_since_s = feed.blocked_since_s or now_s
        self._blocked_feeds[feed.node_id] = feed
        return now_s - feed.blocked_since_s < (ASSIGNMENT_DELAY_MAX_S if feed.has_map else FIRST_ASSIGNMENT_DELAY_MAX_S)

    def _on_applied(self, applied: Applied) -> None:
        self._source.on_applied(applied)
        self._secrets.on_applied(applied)
        if not self._source.current or self._blocked_feeds:
            self._stale.set()

    async def _derive(self) -> None:
        version = 0
        while True:
            while not self._source.current:
                self._source.advance()
                await self._clock.sleep(0)
            self._stale.clear()
            while self._blocked_feeds:
                self._blocked_feeds.popitem()[1].wake()
            if version != self._source.log.version:
                version = self._source.log.version
                self._due.set()
            await self._stale.wait()

    async def _notify_sessions(self) -> None:
        """Notify the agent sessions that have service discovery updates to send. The sessions are woken in small
        batches.

        Changes that arrive in the meantime are included in the same update.
        """
        while True:
            await self._due.wait()
            self._due.clear()
            for count, feed in enumerate((feed for feed in list(self._feeds.values()) if feed.due), 1):
                feed.wake()
                if count % NOTIFY_BATCH_SIZE == 0:
                    await self._clock.sleep(NOTIFY_BATCH_SIZE * DELAY_PER_SESSION_S)
            await self._clock.sleep(NOTIFY_INTERVAL_S)
