"""The service network: addresses are unique and stay, and in the end every node goes by the map of the state."""

from __future__ import annotations

from typing import Any

from cloudless.core.model import ServiceAddress
from cloudless.core.network.service_addresses import find_address
from tests.harness.builders import build_map
from tests.harness.sim.checkers.checker import Checker
from tests.harness.sim.events import Stored


class AddressesKept(Checker):
    """No two workloads have one address, and none gets another."""

    def on_Stored(self, stored: Stored) -> None:
        for key, _, before, after, _ in stored.transitions:
            if not isinstance(after, ServiceAddress):
                continue
            if isinstance(before, ServiceAddress) and before.address != after.address:
                raise self.refuse(f"{key} was {before.address} and is {after.address}")
            for other in self.world.truth.entries_of(ServiceAddress).values():
                if other.key != key and other.record.address == after.address:
                    raise self.refuse(f"{key} and {other.key} are both {after.address}")


def find_stale_map(world: Any) -> str:
    """Return which workload lacks its address or which node the map of the state, "" if none does."""
    if not world.options.networked:
        return ""
    for ref, workload in world.truth.workloads.items():
        if bool(workload.record.spec.ports) != bool(address := find_address(world.truth, *ref)):
            return f"workload {ref[1]} has the ports {workload.record.spec.ports} and the address '{address}'"
    wanted = build_map(world.truth)
    for node_id, life in world.agents.items():
        held = life.kernel.services
        if (held.nodes, held.services) != (wanted.nodes, wanted.services):
            return f"node {node_id} goes by {held}, the state says {wanted}"
    return ""
