"""The status of a first copy, and the cause of a failover."""

from dataclasses import replace

from cloudless.core import keys
from cloudless.core.model import VolumeFailover
from cloudless.core.monitoring.problems.standby_problems import find_standby_problems
from tests.harness.virtual_time import virtually
from tests.unit.coordinator.leading import CLOCK
from tests.unit.coordinator.standbys.protected_cluster import AUTO, DATA, LOG, protected_cluster
from tests.unit.core.monitoring.notifications.planner_fixtures import problem


@virtually
async def test_a_long_first_copy_reports_its_progress():
    async with protected_cluster(None) as cluster:
        cluster.pools.full_copy_s = 60
        await cluster.protect(AUTO)
        await CLOCK.sleep(45)
        assert cluster.status.message == "transferring the first copy (5.0 MB so far)"
        await CLOCK.sleep(45)
        assert (cluster.status.message, cluster.standby.copied_bytes) == ("", 0)


@virtually
async def test_a_failover_belongs_to_the_disk_failure_of_a_node_with_a_fast_clock():
    async with protected_cluster() as cluster:
        cluster.broken_pools = {"n1": 2000}
        await cluster.wait_for_task("n3", within_s=60)
        disk = replace(problem("disk-failed", "n1"), since_ms=CLOCK.wall_ms() + 3_600_000)
        *_, failover = find_standby_problems(cluster.view, CLOCK.wall_ms(), lambda _: True, [disk])
        assert (failover.kind, failover.causes) == ("volume-failed-over", (disk.id,))
        assert "to node n3 because the disk or volume pool of n1 failed" in failover.message


@virtually
async def test_the_volumes_that_left_one_node_together_are_one_group():
    async with protected_cluster(volumes=(DATA, LOG)) as cluster:
        for record, node_id in zip(cluster.group.records, ("n2", "n3"), strict=True):
            failovers = (VolumeFailover(from_node_id="n1", to_node_id=node_id),)
            await cluster.cluster.put(keys.volume("default", record.name), replace(record, failovers=failovers))
        await CLOCK.sleep(1)
        first, second = find_standby_problems(cluster.view, CLOCK.wall_ms(), lambda _: True, [])
        assert (first.causes, second.causes) == ((), (first.id,))


@virtually
async def test_a_standby_without_docker_is_a_consequence_of_that_failure():
    async with protected_cluster(executor="docker", image="db") as cluster:
        cluster.without_docker = {"n3": "exited"}
        await CLOCK.sleep(20)
        docker = problem("runtime-down", "n3")
        (standby,) = find_standby_problems(cluster.view, CLOCK.wall_ms(), lambda _: True, [docker])
        assert (standby.kind, standby.causes) == ("volume-standby-broken", (docker.id,))


@virtually
async def test_two_failovers_name_both_copies():
    async with protected_cluster() as cluster:
        await cluster.set_online("n1", False)
        await cluster.wait_for_task("n3", within_s=60)
        await cluster.wait_for_standby("n2", within_s=60)
        await cluster.set_online("n3", False)
        await cluster.wait_for_task("n2", within_s=60)
        *_, failover = find_standby_problems(cluster.view, CLOCK.wall_ms(), lambda _: True, [])
        assert "because n3 went offline" in failover.message
        assert "only in the copies on nodes n1 and n3" in failover.fix
