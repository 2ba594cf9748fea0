"""Track the API addresses of all coordinators, including coordinators that are down.

The addresses are sent to agents and saved on disk for this coordinator's next start. A coordinator's record contains
its address but expires with its lease, whereas the etcd member list shows who belongs to the cluster. This module
combines them:

- A coordinator that has a record uses the address in the record.
- A member without a record is down and keeps its last known address.
- A coordinator with neither has been removed, and its address is deleted.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable
from pathlib import Path

from loguru import logger

from cloudless.adapters.etcd_process.coordinator_address_cache import CoordinatorCache
from cloudless.coordinator.cluster.membership.members import Members
from cloudless.coordinator.state.cluster_state_replica import Replica
from cloudless.core import keys
from cloudless.core.cluster.seeds.address_cache import prune_cache, update_cache
from cloudless.core.state import Applied
from cloudless.ports import Clock

REFRESH_PERIOD_S = 1.0


class AddressBook:
    """The known addresses of all coordinators. `run` keeps them current and calls `on_change` after each change."""

    def __init__(self, path: Path, replica: Replica, members: Members, clock: Clock) -> None:
        self._path = path
        self._replica = replica
        self._members = members
        self._clock = clock
        self._written = CoordinatorCache.read(path)
        self._known = prune_cache(self._written.coordinators, clock.wall_ms())
        self._changed = asyncio.Event()
        self._announced: dict[str, str] = {}
        self.on_change: Callable[[], None] = lambda: None

    def addresses(self) -> dict[str, str]:
        """Return a map from coordinator ID to API address for all members. Unknown addresses are ""."""
        known = {coordinator.id: coordinator.address for coordinator in self._known}
        return {id: known.get(id, "") for id in sorted({*self._current_coordinators(), *known})}

    async def run(self) -> None:
        stop_listening = self._replica.listen(self._on_applied)
        try:
            await self._replica.loaded.wait()
            while True:
                self._changed.clear()
                await self._refresh()
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(REFRESH_PERIOD_S):
                        await self._changed.wait()
        finally:
            stop_listening()

    def _on_applied(self, applied: Applied) -> None:
        if any(transition.key.startswith(keys.COORDINATORS) for transition in applied.transitions):
            self._changed.set()

    def _current_coordinators(self) -> dict[str, str]:
        """Map the ID of each current coordinator to its API address. The address is "" if the coordinator has no
        record.
        """
        current = {member.name: "" for member in self._members.list if member.name}
        if not self._members.list:  # the member list is not loaded yet, so keep all known coordinators
            current = {coordinator.id: "" for coordinator in self._known}
        records = self._replica.machine.coordinators.values()
        return current | {record.id: record.api_address for record in records if record.api_address}

    async def _refresh(self) -> None:
        status, cluster_id = self._members.status, self._written.cluster_id
        if status is not None and cluster_id != f"{status.cluster_id:x}":
            cluster_id, self._known = f"{status.cluster_id:x}", ()  # discard addresses from another cluster
        previous = self._known
        self._known = update_cache(self._known, self._current_coordinators(), self._clock.wall_ms())
        for removed_id in sorted(
            {coordinator.id for coordinator in previous} - {coordinator.id for coordinator in self._known}
        ):
            logger.info("coordinator {} is no longer a member of the cluster; removing its address", removed_id)
        addresses = self.addresses()
        if addresses != self._announced:
            self._announced = addresses
            self.on_change()
        await self._save(CoordinatorCache(cluster_id, self._known))

    async def _save(self, learned: CoordinatorCache) -> None:
        if learned == self._written:
            return
        try:
            await asyncio.to_thread(learned.write, self._path)
        except OSError as error:  # e.g. a full disk; the next refresh retries
            logger.debug("cannot save the coordinator addresses: {}", error)
            return
        self._written = learned
