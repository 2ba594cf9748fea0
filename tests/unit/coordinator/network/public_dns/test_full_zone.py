"""A zone at its record quota is reported as full, and its addresses can still be replaced."""

from contextlib import asynccontextmanager

import pytest

from cloudless.core.monitoring.problems.routes.zone_problems import find_zone_problems
from cloudless.core.network.public_dns.record_sets import RecordSet
from tests.harness.virtual_time import virtually
from tests.unit.coordinator.network.public_dns.zone_cluster import HOST, ZONE, MemoryProvider, zone_cluster


@asynccontextmanager
async def full_zone(directory, offline=(), records=()):
    async with zone_cluster(directory, dns := MemoryProvider(*records)) as cluster:
        for number in offline:
            await cluster.set_online(number, False)
        async with cluster.leading():
            await cluster.read_zone()
            dns.quota = dns.count_records()
            yield cluster, dns


@virtually
@pytest.mark.parametrize(("online", "offline"), [((1, 2, 3), ()), ((1,), (2, 3))])
async def test_all_addresses_are_replaced(tmp_path, online, offline):
    async with full_zone(tmp_path, offline) as (cluster, dns):
        cluster.network = "198.51.100"
        for number in online:
            await cluster.set_node(number)
        await cluster.read_zone(after_s=60)
        assert dns.values() == cluster.addresses(*online)
        assert all(dns.history)
        assert not list(find_zone_problems(cluster.rig.view))


@virtually
async def test_a_dead_address_is_withdrawn_although_not_all_new_ones_fit(tmp_path):
    async with full_zone(tmp_path, offline=(2, 3)) as (cluster, dns):
        for number in (2, 3):
            await cluster.set_online(number, True)
        await cluster.read_zone(after_s=60)
        await cluster.set_online(1, False)
        await cluster.read_zone()
        assert dns.values() == cluster.addresses(2)
        (problem,) = find_zone_problems(cluster.rig.view)
        assert f"{HOST}: the zone is full" in problem.message
        dns.quota += 2
        await cluster.read_zone(after_s=65)
        assert dns.values() == cluster.addresses(2, 3)


@virtually
async def test_an_adoption_that_does_not_fit_keeps_the_existing_record(tmp_path):
    alias = RecordSet(HOST, "CNAME", (f"old.{ZONE}",), 60)
    async with full_zone(tmp_path, records=[alias]) as (cluster, dns):
        await cluster.call("AdoptDnsName", host=HOST)
        await cluster.read_zone()
        assert list(dns.sets.values()) == [alias]
        (problem,) = find_zone_problems(cluster.rig.view)
        assert "the zone is full" in problem.message
