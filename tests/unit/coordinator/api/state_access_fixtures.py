"""The setup that `test_state_access` shares with other test modules."""

from __future__ import annotations

from types import SimpleNamespace

from cloudless.coordinator.api.state_access import (
    StateAccess,
)
from cloudless.coordinator.state.expiry_leases import RecordLeases, RollingLease
from tests.unit.coordinator.leading import CLOCK, Cluster


def build_access(cluster: Cluster) -> StateAccess:
    leases = RecordLeases(RollingLease(cluster.store, CLOCK), RollingLease(cluster.store, CLOCK))
    return StateAccess("c1", cluster.replica, cluster.committer, leases, CLOCK, SimpleNamespace(new=lambda: "id"))
