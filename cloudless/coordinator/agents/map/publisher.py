"""Send the service map over the primary sessions of agents that can follow it, from feature level 0.3 on.

The map goes before assignments, so a task starts with its service in place. But it holds them up only for a while:
tasks have to be started and stopped whatever becomes of the map.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping

from cloudless.coordinator.agents.agent_session import AgentSession
from cloudless.coordinator.agents.map.feed import MapFeed
from cloudless.coordinator.agents.map.progress import MapProgress
from cloudless.coordinator.agents.map.secrets import SecretsSource
from cloudless.coordinator.agents.map.source import MapSource
from cloudless.coordinator.agents.proxy_secrets import ProxySecretsBuilder
from cloudless.coordinator.agents.secrets import OpenSealed
from cloudless.coordinator.state.replica import Replica
from cloudless.core.network.settings import LEVEL
from cloudless.core.state import Applied
from cloudless.core.state.view import feature_level_of
from cloudless.core.versions import has_reached
from cloudless.ports import Clock
from cloudless.rpc.v1.agent_pb2 import CoordinatorMessage
from cloudless.rpc.v1.service_map_pb2 import HeldMap, MapSpread, MapStatus

HOLD_MAX_S = 3.0
HOLD_FIRST_MAX_S = 30.0
"""A node without any map does not close the ports of its tasks."""
PAUSE_S = 0.02
PAUSE_A_SESSION_S = 0.003
"""An update and its acknowledgement cost about what a heartbeat does: so they take a sixth of the processor at most."""
WOKEN_AT_ONCE = 20


class MapPublisher:
    """One coordinator's map and all who follow it. `run` it."""

    def __init__(self, replica: Replica, clock: Clock, domain: str, open_sealed: OpenSealed | None) -> None:
        self._replica = replica
        self._clock = clock
        self._source = MapSource(replica.machine, domain)
        self._secrets = SecretsSource(replica.machine, ProxySecretsBuilder(open_sealed), clock)
        self._feeds: dict[str, MapFeed] = {}
        self._stale = asyncio.Event()
        self._due = asyncio.Event()
        self._held_up: dict[str, MapFeed] = {}
        self.progress = MapProgress(replica.machine, self._feeds, clock)

    async def run(self) -> None:
        await self._replica.loaded.wait()
        stop_listening = self._replica.listen(self._on_applied)
        try:
            while not self._is_in_use():
                self._stale.clear()
                await self._stale.wait()
            self._source.begin()
            async with asyncio.TaskGroup() as group:
                group.create_task(self._secrets.run(self._due.set), name="map-secrets")
                group.create_task(self._derive(), name="map-derive")
                group.create_task(self._announce(), name="map-announce")
                group.create_task(self.progress.run(), name="map-progress")
        finally:
            self._source.end()
            stop_listening()

    def take_coordinators(self, coordinators: Mapping[str, str]) -> None:
        """Take the addresses of all coordinators, living or not."""
        self._source.take_coordinators(coordinators)
        self._stale.set()

    def follow(self, session: AgentSession, held: HeldMap) -> None:
        """Begin anew with a session whose role has changed."""
        self.forget(session)
        if session.primary and session.follows_map and not session.shed_reason:
            sources = (self._replica, self._source, self._secrets)
            session.feed = MapFeed(session.node_id, held, self._clock.monotonic_s(), session.wake.set, sources)
            self._feeds[session.node_id] = session.feed

    def forget(self, session: AgentSession) -> None:
        if session.feed is not None and self._feeds.get(session.node_id) is session.feed:
            del self._feeds[session.node_id]
        session.feed = None

    def take_status(self, session: AgentSession, status: MapStatus) -> None:
        if session.feed is not None:
            session.feed.take_status(status)
            if status.awaited_revision:
                self.progress.look_soon()

    def build_messages(self, session: AgentSession) -> list[CoordinatorMessage]:
        """Return what to send now. Of a large update it is one part: heartbeats are answered in between."""
        feed = session.feed
        if feed is None:
            return []
        messages = []
        if update := feed.build_update():
            messages.append(CoordinatorMessage(map_update=update))
            feed.wake()
        if 0 < feed.awaited_revision <= self.progress.spread_revision:
            feed.awaited_revision = 0
            messages.append(CoordinatorMessage(map_spread=MapSpread(revision=self.progress.spread_revision)))
        return messages

    def holds_up(self, session: AgentSession) -> bool:
        """Return whether the session's assignments are to wait for its map."""
        feed, now_s = session.feed, self._clock.monotonic_s()
        if feed is None:
            return False
        if not feed.behind or not self._is_in_use():
            feed.held_up_s = None
            return False
        feed.held_up_s = feed.held_up_s or now_s
        self._held_up[feed.node_id] = feed
        return now_s - feed.held_up_s < (HOLD_MAX_S if feed.has_map else HOLD_FIRST_MAX_S)

    def _is_in_use(self) -> bool:
        return has_reached(feature_level_of(self._replica.machine), LEVEL)

    def _on_applied(self, applied: Applied) -> None:
        self._source.on_applied(applied)
        self._secrets.on_applied(applied)
        if not self._source.current or self._held_up:
            self._stale.set()

    async def _derive(self) -> None:
        version = 0
        while True:
            while not self._source.current:
                self._source.advance()
                await self._clock.sleep(0)
            self._stale.clear()
            while self._held_up:
                self._held_up.popitem()[1].wake()
            if version != self._source.log.version:
                version = self._source.log.version
                self._due.set()
            await self._stale.wait()

    async def _announce(self) -> None:
        """Wake the sessions that have something to send, a few at a time. What changes meanwhile goes along."""
        while True:
            await self._due.wait()
            self._due.clear()
            for count, feed in enumerate((feed for feed in list(self._feeds.values()) if feed.due), 1):
                feed.wake()
                if count % WOKEN_AT_ONCE == 0:
                    await self._clock.sleep(WOKEN_AT_ONCE * PAUSE_A_SESSION_S)
            await self._clock.sleep(PAUSE_S)
