"""The setup that `test_failover` shares with other test modules."""

from cloudless.core.standbys.failover import plan_failover
from tests.unit.coordinator.leading import CLOCK
from tests.unit.coordinator.standbys.protected_cluster import NAME


def plan(cluster, **options):
    return plan_failover(cluster.view, "default", NAME, "order", CLOCK.wall_ms(), **options)
