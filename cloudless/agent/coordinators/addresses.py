"""Track coordinator addresses, both the configured seeds and the addresses learned from the cluster.

Seeds come from the settings, and may no longer exist or may resolve to different hosts over time. Learned addresses are
persisted in the journal head, so an agent can reconnect even if all of its seeds are gone.

The agent stops dialing a removed or revoked coordinator at any of its known addresses. The exception is an agent with
no coordinator connection, which tries every address because it cannot learn which coordinators have rejoined.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Protocol

from loguru import logger

from cloudless.agent.coordinators.assignments import AssignmentGate
from cloudless.core.cluster.seeds.address_cache import prune_cache, update_cache
from cloudless.core.cluster.seeds.common_ports import is_obsolete, list_fallback_addresses
from cloudless.core.cluster.seeds.endpoint_order import Endpoint, merge_endpoints
from cloudless.ports import Clock
from cloudless.rpc.v1 import agent_pb2

OWNERS_MAX = 256
"""The maximum number of cached address-to-coordinator mappings. A DNS name can resolve to many addresses over time."""


class Seeds(Protocol):
    """Resolves the configured seeds to coordinator endpoints. See `adapters.seeds.seed_resolver`."""

    def current(self) -> tuple[Endpoint, ...]: ...

    async def refresh(self) -> bool:
        """Resolve the configured coordinator addresses that are due for a refresh. Return whether the endpoints
        changed.
        """
        ...

    def pause_s(self) -> float:
        """Return the seconds until the configured coordinator addresses must be resolved again. The result is infinity
        if they never need to be resolved again.
        """
        ...

    def problems(self) -> Mapping[str, str]: ...


def parse_coordinator_list(message: agent_pb2.Welcome | agent_pb2.CoordinatorList) -> dict[str, str]:
    """Return the coordinator addresses in a message, keyed by coordinator ID."""
    return {coordinator.id: coordinator.address for coordinator in message.coordinators if coordinator.id}


class AddressBook:
    """The coordinator endpoints that the agent can dial. Learned addresses are persisted through `gate`."""

    def __init__(self, seeds: Seeds, gate: AssignmentGate, clock: Clock) -> None:
        self._seeds = seeds
        self._gate = gate
        self._clock = clock
        self._owners = {coordinator.address: coordinator.id for coordinator in gate.head.coordinators}
        self._problems: Mapping[str, str] = {}

    def endpoints(self, *, cut_off: bool) -> list[Endpoint]:
        """Return the coordinator endpoints that the agent may dial.

        If `cut_off` is set, the agent has no coordinator connection, and the endpoints of removed coordinators are
        included.
        """
        known = list(prune_cache(self._gate.head.coordinators, self._clock.wall_ms()))
        candidates = merge_endpoints(self._seeds.current(), (coordinator.address for coordinator in known))
        if cut_off:
            return candidates
        known = [coordinator for coordinator in known if not self._gate.head.enrolled.is_revoked(coordinator.id)]
        ids, addresses = {coordinator.id for coordinator in known}, {coordinator.address for coordinator in known}
        return [
            endpoint
            for endpoint in candidates
            if not is_obsolete(endpoint.address, addresses)
            and (
                endpoint.address in addresses
                or endpoint.address not in self._owners
                or self._owners[endpoint.address] in ids
            )
        ]

    def list_fallbacks(self) -> list[Endpoint]:
        """Return the endpoints that work if the coordinators freed the common ports while the agent was offline."""
        endpoints = self.endpoints(cut_off=True)
        unknown = list_fallback_addresses(endpoint.address for endpoint in endpoints)
        return [
            replace(endpoint, address=address)
            for endpoint in endpoints
            for address in list_fallback_addresses([endpoint.address])
            if address in unknown
        ]

    def record_owner(self, address: str, coordinator_id: str) -> None:
        """Record the ID of the coordinator that responded at an address."""
        if address in self._owners or len(self._owners) < OWNERS_MAX:
            self._owners[address] = coordinator_id

    async def update_learned(self, coordinators: Mapping[str, str]) -> bool:
        """Store the coordinator addresses that the cluster reported, and return whether they changed."""
        before = self._gate.head.coordinators
        after = update_cache(before, coordinators, self._clock.wall_ms())
        for coordinator in after:
            self.record_owner(coordinator.address, coordinator.id)
        if after != before:
            await self._gate.learn_coordinators(after)
        return after != before

    # --- seed refresh ---

    def pause_s(self) -> float:
        return self._seeds.pause_s()

    async def refresh(self) -> bool:
        """Resolve the configured coordinator addresses that are due for a refresh. Log new lookup errors, and return
        whether the endpoints changed.
        """
        changed = await self._seeds.refresh()
        problems = self._seeds.problems()
        for seed, reason in problems.items():
            if self._problems.get(seed) != reason:
                logger.warning(
                    "cannot resolve coordinator address {}: {}; keeping any previously resolved addresses", seed, reason
                )
        self._problems = dict(problems)
        return changed
