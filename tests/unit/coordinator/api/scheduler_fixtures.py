"""The setup that `test_scheduler` shares with other test modules."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

from cloudless.coordinator.api.state_access import StateAccess
from cloudless.coordinator.state.expiry_leases import RecordLeases, RollingLease
from tests.unit.coordinator.leading import CLOCK, Cluster

CONTEXT: Any = SimpleNamespace(time_remaining=lambda: 5.0)


def build_access(cluster: Cluster) -> StateAccess:
    leases = RecordLeases(RollingLease(cluster.store, CLOCK), RollingLease(cluster.store, CLOCK))
    ids = iter(range(1_000))
    return StateAccess(
        "c1", cluster.replica, cluster.committer, leases, CLOCK, SimpleNamespace(new=lambda: f"id-{next(ids)}")
    )
