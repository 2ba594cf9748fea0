"""Verify which nodes run on coordinator hosts, and store them in the record of the published console."""

from __future__ import annotations

import asyncio

from cloudless.adapters.grpc.channel import Dialer
from cloudless.coordinator.cluster.membership.members import Members
from cloudless.coordinator.controllers.controller import wait_for_event
from cloudless.coordinator.state.cluster_state_replica import Replica
from cloudless.coordinator.state.group_commit import Committer
from cloudless.coordinator.state.transaction_commit import commit_changes
from cloudless.core.identity.identity_uri import IdentityKind, server_name
from cloudless.core.keys import Kind
from cloudless.core.network.console.coordinator_hosts import list_unverified, plan_hosts
from cloudless.core.network.console.publication import find_published_console

POLL_INTERVAL_S = 3.0
CONNECT_TIMEOUT_S = 3.0


class ConsoleHostController:
    def __init__(self, replica: Replica, members: Members, dialer: Dialer) -> None:
        self._replica = replica
        self._members = members
        self._dialer = dialer

    async def run(self, term: int, committer: Committer) -> None:
        changed = asyncio.Event()
        watched = {Kind.PUBLISHED_CONSOLE, None}
        stop_listening = self._replica.listen(lambda applied: changed.set() if applied.kinds & watched else None)
        try:
            while True:
                changed.clear()
                if is_published := find_published_console(self._replica.machine) is not None:
                    await self._reconcile(committer)
                await wait_for_event(changed, POLL_INTERVAL_S if is_published else None)
        finally:
            stop_listening()

    async def _reconcile(self, committer: Committer) -> None:
        candidates = list_unverified(self._replica.machine)
        results = await asyncio.gather(*(self._is_agent_at(node.id, address) for node, address in candidates))
        verified = [candidate.node for candidate, is_there in zip(candidates, results, strict=True) if is_there]
        if change := plan_hosts(self._replica.machine, self._members.names(), verified):
            await commit_changes(committer, self._replica, (change,))

    async def _is_agent_at(self, node_id: str, address: str) -> bool:
        """Return whether the server at `address` completes a TLS handshake with the certificate of the node's agent."""
        channel = self._dialer.open(address, server_name(IdentityKind.AGENT, node_id))
        try:
            async with asyncio.timeout(CONNECT_TIMEOUT_S):
                await channel.channel_ready()
        except TimeoutError:
            return False
        finally:
            await channel.close()
        return True
