"""What of a coordinator's life its own parts build on: members and certificates know no more of it."""

from __future__ import annotations

from typing import Protocol

from cloudless.coordinator.api.state_access import StateAccess
from cloudless.coordinator.cluster.election.leadership import Leadership
from cloudless.coordinator.cluster.peers.heartbeat_connections import Peers
from cloudless.coordinator.state.cluster_state_replica import Replica
from cloudless.coordinator.state.expiry_leases import RecordLeases
from cloudless.coordinator.state.group_commit import Committer
from tests.harness.sim.clock import SimClock, SimIds
from tests.harness.sim.etcd.store import SimStore
from tests.harness.sim.loop import Process


class CoordinatorParts(Protocol):
    """One life of a coordinator's process; `life` counts them."""

    id: str
    life: int
    process: Process
    clock: SimClock
    ids: SimIds
    store: SimStore
    replica: Replica
    committer: Committer
    leases: RecordLeases
    leadership: Leadership
    peers: Peers
    access: StateAccess
