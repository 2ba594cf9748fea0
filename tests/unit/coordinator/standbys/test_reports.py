"""The status of a first copy, and the cause of a failover."""

from dataclasses import replace

import pytest

from cloudless.core.problems.standby_problems import find_standby_problems
from tests.harness.virtual_time import virtually
from tests.unit.coordinator.leading import CLOCK
from tests.unit.coordinator.standbys.protected_cluster import AUTO, protected_cluster
from tests.unit.core.notifications.test_planner import problem


@virtually
@pytest.mark.parametrize(("level", "progress"), [("0.12", ""), ("0.13", " (5.0 MB so far)")])
async def test_a_long_first_copy_reports_its_progress(level, progress):
    async with protected_cluster(None, level=level) as cluster:
        cluster.pools.full_copy_s = 60
        await cluster.protect(AUTO)
        await CLOCK.sleep(45)
        assert cluster.status.message == f"transferring the first copy{progress}"
        await CLOCK.sleep(45)
        assert (cluster.status.message, cluster.standby.copied_bytes) == ("", 0)


@virtually
async def test_a_failover_belongs_to_the_disk_failure_of_a_node_with_a_fast_clock():
    async with protected_cluster(level="0.13") as cluster:
        cluster.broken_pools = {"n1": 2000}
        await cluster.wait_for_task("n3", within_s=60)
        disk = replace(problem("disk-failed", "n1"), since_ms=CLOCK.wall_ms() + 3_600_000)
        *_, failover = find_standby_problems(cluster.view, CLOCK.wall_ms(), lambda _: True, [disk])
        assert (failover.kind, failover.causes) == ("volume-failed-over", (disk.id,))
