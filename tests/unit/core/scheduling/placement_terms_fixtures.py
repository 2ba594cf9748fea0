"""The setup that `test_placement_terms` shares with other test modules."""

from __future__ import annotations

from typing import Any

from cloudless.core.model import (
    Placement,
)
from cloudless.core.scheduling import Placed, PlacementRequest, place
from tests.harness.builders import SMALL, TestCluster


def build_request(
    seed: str = "t", workload: str = "web", labels: dict[str, str] | None = None, **placement: Any
) -> PlacementRequest:
    where = Placement(**placement)
    return PlacementRequest(
        namespace="default", workload=workload, seed=seed, requests=SMALL, placement=where, labels=labels or {}
    )


def cluster_of(*zones: str, **nodes: Any) -> TestCluster:
    """Return a cluster with nodes n1, n2, … in these zones."""
    cluster = TestCluster()
    for number, zone in enumerate(zones, 1):
        cluster.add_node(f"n{number}", zone=zone, **nodes)
    return cluster


def nodes_for(cluster: TestCluster, *requests: PlacementRequest) -> list[str]:
    return [o.node_id if isinstance(o, Placed) else o.diagnosis.text for o in place(requests, cluster.machine)]
