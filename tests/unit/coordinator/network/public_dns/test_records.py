"""The leader points host names to healthy nodes, and changes only the records that its cluster has created."""

import asyncio
import random
from dataclasses import replace
from unittest.mock import Mock

import pytest

from cloudless.coordinator.api.backups.recovery.handlers import RecoveryHandlers
from cloudless.coordinator.controllers import public_dns
from cloudless.core import keys
from cloudless.core.model import NodeSpec
from cloudless.core.model.node import PUBLIC_ADDRESS_LABEL, REBOOT_LABEL
from cloudless.core.monitoring.problems.routes.zone_problems import find_zone_problems
from cloudless.core.monitoring.what_if.name_outcomes import list_name_outcomes
from cloudless.core.network.public_dns.record_sets import RecordSet
from cloudless.core.protection.summary import summarize_protection
from cloudless.errors import Conflict, InvalidSpec, NotFound
from cloudless.offline.member_rebuild import invalidate_outdated_records, resume_dns_updates
from cloudless.rpc.v1.recovery_pb2 import ResumeAutomationRequest
from tests.harness.virtual_time import virtually
from tests.knot import SECRET
from tests.unit.coordinator.identity.serving import context
from tests.unit.coordinator.network.public_dns.zone_cluster import HOST, ZONE, MemoryProvider, zone_cluster

FOREIGN = "203.0.113.9"


@virtually
async def test_a_failed_node_is_withdrawn_at_once_and_returns_later_each_time(tmp_path):
    async with zone_cluster(tmp_path, dns := MemoryProvider()) as cluster, cluster.leading():
        assert SECRET not in f"{await cluster.read_zone()}{list(cluster.rig.view.events.values())}"
        for delay_s in (30, 60):
            for is_online, after_s, numbers in ((False, 2, (2, 3)), (True, delay_s - 3, (2, 3)), (True, 5, (1, 2, 3))):
                await cluster.set_online(1, is_online)
                await asyncio.sleep(after_s)
                assert dns.values() == cluster.addresses(*numbers)


@virtually
async def test_a_new_leader_delays_the_return_of_a_node_that_was_already_down(tmp_path):
    async with zone_cluster(tmp_path, dns := MemoryProvider()) as cluster:
        await cluster.set_online(1, False)
        async with cluster.leading():
            await cluster.read_zone()
            await cluster.set_online(1, True)
            for numbers in ((2, 3), (1, 2, 3)):
                await asyncio.sleep(20)
                assert dns.values() == cluster.addresses(*numbers)


@virtually
async def test_the_protection_check_warns_about_dns_until_the_name_is_managed(tmp_path):
    async with zone_cluster(tmp_path, MemoryProvider()) as cluster:
        ((namespace, _),) = cluster.rig.view.workloads
        assert "dns add" in str(summarize_protection(cluster.rig.view, namespace, (), 3, 0).unprotected)
        async with cluster.leading():
            await cluster.read_zone()
            assert "dns add" not in str(summarize_protection(cluster.rig.view, namespace, (), 3, 0).unprotected)


@virtually
async def test_the_last_address_stays_until_another_one_was_added(tmp_path):
    async with zone_cluster(tmp_path, dns := MemoryProvider()) as cluster, cluster.leading():
        for number, is_online in ((1, True), (1, False), (2, False), (3, False), (1, True)):
            await cluster.set_online(number, is_online)
            await asyncio.sleep(3)
        assert dns.history == [cluster.addresses(*numbers) for numbers in ((1, 2, 3), (2, 3), (3,), (1, 3), (1,))]


@virtually
async def test_a_reboot_waits_for_the_ttl_even_after_a_leader_change(tmp_path):
    async with zone_cluster(tmp_path, MemoryProvider(), propagation_s=5) as cluster:
        async with cluster.leading():
            await cluster.read_zone()
            await cluster.set_node(1, {REBOOT_LABEL: ""}, cordoned=True)
            assert [(await cluster.read_zone(after_s)).withdrawing_node_ids for after_s in (0, 3)] == [["n1"], ["n1"]]
        async with cluster.leading():
            assert [(await cluster.read_zone(after_s)).withdrawing_node_ids for after_s in (34, 5)] == [["n1"], []]


@virtually
@pytest.mark.parametrize(("kind", "value"), [("A", FOREIGN), ("AAAA", "2001:db8::9"), ("CNAME", "old.test.")])
async def test_an_existing_record_is_replaced_only_once_after_its_adoption(tmp_path, kind, value):
    dns = MemoryProvider(RecordSet(HOST, kind, (value,), 300))
    async with zone_cluster(tmp_path, dns) as cluster, cluster.leading():
        assert ((await cluster.read_zone()).names[0].state, dns.history) == ("FOREIGN", [])
        await cluster.call("AdoptDnsName", host=HOST)
        assert (await cluster.read_zone()).names[0].state == "MANAGED"
        assert (dns.values(), value in dns.values(kind=kind)) == (cluster.addresses(1, 2, 3), False)
        dns.sets[HOST, "A"] = RecordSet(HOST, "A", (*dns.values(), FOREIGN), 300)
        await cluster.set_online(1, False)
        assert (await cluster.read_zone()).names[0].state == "FOREIGN"
        assert dns.sets[HOST, "A"] == RecordSet(HOST, "A", (*cluster.addresses(2, 3), FOREIGN), 300)


@virtually
@pytest.mark.parametrize("record", [RecordSet(HOST, "A", (FOREIGN,), 1, "proxied"), RecordSet(HOST, "NS", ("a.",), 1)])
async def test_proxied_and_delegated_names_and_other_namespaces_get_no_record(tmp_path, record):
    async with zone_cluster(tmp_path, dns := MemoryProvider(record)) as cluster, cluster.leading():
        await cluster.rig.route(f"blog.{ZONE}", namespace="other")
        await cluster.call("AdoptDnsName", host=HOST)
        with pytest.raises(NotFound):
            await cluster.call("AdoptDnsName", host=f"blog.{ZONE}")
        assert ([name.state for name in (await cluster.read_zone()).names], dns.history) == (["FOREIGN"], [])


@virtually
async def test_the_records_of_a_removed_route_are_deleted_after_a_delay(tmp_path, monkeypatch):
    monkeypatch.setattr(public_dns, "UNUSED_RETENTION_S", 20)
    async with zone_cluster(tmp_path, dns := MemoryProvider()) as cluster, cluster.leading():
        await cluster.read_zone()
        await cluster.rig.route()
        assert ((await cluster.read_zone(15)).names[0].state, len(dns.values())) == ("UNUSED", 3)
        assert ((await cluster.read_zone(10)).names, dns.sets) == ([], {})


@virtually
async def test_a_node_without_a_public_address_is_not_published(tmp_path):
    async with zone_cluster(tmp_path, dns := MemoryProvider()) as cluster:
        for node_id in ("n1", "n2", "n3"):
            await cluster.rig.put(keys.node_spec(node_id), NodeSpec())
        async with cluster.leading():
            assert PUBLIC_ADDRESS_LABEL in (await cluster.read_zone()).names[0].message
            await cluster.set_node(1, {PUBLIC_ADDRESS_LABEL: "192.0.2.1, 2001:DB8:0::1"})
            await cluster.read_zone()
            assert (dns.values(), dns.values(kind="AAAA")) == (("192.0.2.1",), ("2001:db8::1",))


@virtually
@pytest.mark.parametrize(("fault", "text"), [("error", "rate limit"), ("ignores_writes", "does not list it")])
async def test_a_provider_failure_is_a_problem_until_the_update_succeeds(tmp_path, fault, text):
    async with zone_cluster(tmp_path, dns := MemoryProvider()) as cluster, cluster.leading():
        await cluster.read_zone()
        setattr(dns, fault, "rate limit")
        await cluster.set_online(1, False)
        await asyncio.sleep(10)
        (problem,) = find_zone_problems(cluster.rig.view)
        assert (text in problem.message, dns.values()) == (True, cluster.addresses(1, 2, 3))
        setattr(dns, fault, "")
        await asyncio.sleep(20)
        assert (list(find_zone_problems(cluster.rig.view)), dns.values()) == ([], cluster.addresses(2, 3))


@virtually
async def test_invalid_settings_do_not_replace_a_zone(tmp_path):
    async with zone_cluster(tmp_path, dns := MemoryProvider()) as cluster:
        for settings in ({"server": "a/b"}, {"namespaces": []}, {"provider": "cloudflare"}, {"secret": "a b"}):
            with pytest.raises(InvalidSpec):
                await cluster.add_zone(**settings)
        dns.error = "wrong token"
        with pytest.raises(Conflict, match="wrong token"):
            await cluster.add_zone(ttl_s=5)
        assert (await cluster.read_zone()).settings.ttl_s == 30


@virtually
async def test_a_restored_snapshot_takes_over_at_once_if_the_original_cluster_is_gone(tmp_path):
    dns = MemoryProvider()
    async with zone_cluster(tmp_path, dns) as old, zone_cluster(tmp_path, dns, "198.51.100") as new:
        async with old.leading():
            await old.read_zone()
        await invalidate_outdated_records(new.rig.cluster.store)
        await resume_dns_updates(new.rig.cluster.store)
        for node_id in ("n1", "n2", "n3"):
            await new.rig.proxy(node_id, http_port=80)
        async with new.leading():
            assert ((await new.read_zone(70)).error, dns.values()) == ("", new.addresses(1, 2, 3))


@pytest.mark.extended
@virtually
@pytest.mark.parametrize("is_snapshot", [False, True])
async def test_a_restored_cluster_takes_over_when_it_is_resumed(tmp_path, is_snapshot):
    dns = MemoryProvider()
    async with zone_cluster(tmp_path, dns) as old, zone_cluster(tmp_path, dns, "198.51.100") as new:
        await old.rig.route(HOST, later := f"later.{ZONE}")
        if is_snapshot:
            await invalidate_outdated_records(new.rig.cluster.store)
            for node_id in ("n1", "n2", "n3"):
                await new.rig.proxy(node_id, http_port=80)
        await new.set_cluster(automation_paused=not is_snapshot)
        async with old.leading(), new.leading():
            assert ("cluster resume" in (await new.read_zone(70)).error, dns.values()) == (True, old.addresses(1, 2, 3))
            await RecoveryHandlers(Mock(access=new.rig.service.access)).ResumeAutomation(
                ResumeAutomationRequest(), context()
            )
            await new.read_zone()
            await old.set_online(1, False)
            assert "taken them over" in (await old.read_zone(70)).error
            assert (dns.values(), dns.values(later)) == (new.addresses(1, 2, 3), old.addresses(1, 2, 3))
            await old.call("AdoptDnsName", host=HOST)
            assert ((await old.read_zone(70)).error, dns.values()) == ("", old.addresses(2, 3))


@virtually
async def test_a_name_that_a_foreign_wildcard_resolves_must_be_adopted(tmp_path):
    dns = MemoryProvider(RecordSet(f"*.{ZONE}", "A", (FOREIGN,), 300))
    async with zone_cluster(tmp_path, dns) as cluster, cluster.leading():
        assert ((await cluster.read_zone()).names[0].state, dns.history) == ("FOREIGN", [])
        await cluster.call("AdoptDnsName", host=HOST)
        await cluster.read_zone()
        assert (dns.values(), dns.values(f"*.{ZONE}")) == (cluster.addresses(1, 2, 3), (FOREIGN,))


@virtually
async def test_an_unrelated_cluster_shares_the_zone_but_not_a_name(tmp_path):
    dns = MemoryProvider()
    async with (
        zone_cluster(tmp_path, dns) as first,
        zone_cluster(tmp_path, dns, "198.51.100") as other,
        first.leading(),
    ):
        await first.read_zone()
        await other.set_cluster(id="other")
        await other.rig.route(HOST, f"staging.{ZONE}")
        async with other.leading():
            assert [name.state for name in (await other.read_zone()).names] == ["FOREIGN", "MANAGED"]
        assert ((await first.read_zone(70)).error, dns.values()) == ("", first.addresses(1, 2, 3))


@pytest.mark.extended
@virtually
@pytest.mark.parametrize("seed", range(4))
async def test_competing_leaders_with_delayed_requests_never_empty_a_name_or_change_a_foreign_record(tmp_path, seed):
    """Two copies of a cluster with the same owner behave like the leaders on both sides of a partition."""
    rng, dns = random.Random(seed), MemoryProvider(foreign := RecordSet(f"old.{ZONE}", "A", (FOREIGN,), 300))
    dns.get_delay_s = lambda: rng.choice((0, 0.5, 1, 9))

    async def disrupt(cluster):
        await cluster.rig.route(HOST, foreign.name)
        for _ in range(25):
            async with cluster.leading():
                await cluster.set_online(rng.randint(1, 3), rng.random() < 0.5)
                await asyncio.sleep(rng.uniform(0, 10))

    async with zone_cluster(tmp_path, dns) as one, zone_cluster(tmp_path, dns, "198.51.100") as other:
        await other.rig.put(keys.dns_zone(ZONE), replace(other.get_zone(), claimed_at_ms=one.get_zone().claimed_at_ms))
        await asyncio.gather(disrupt(one), disrupt(other))
        for number in (1, 2, 3):
            await one.set_online(number, True)
        async with one.leading():
            await asyncio.sleep(120)
    assert len(dns.history) > 5
    assert (all(dns.history), dns.sets[foreign[:2]], dns.values()) == (True, foreign, one.addresses(1, 2, 3))


@virtually
async def test_the_prediction_for_a_host_name_depends_on_its_addresses_and_their_owner(tmp_path):
    async with zone_cluster(tmp_path, MemoryProvider()) as cluster:

        def predict(*numbers, has_quorum=True):
            resolved = {HOST: cluster.addresses(*numbers)}
            return [
                name.outcome for name in list_name_outcomes(cluster.rig.view, resolved, ["n1"], has_quorum=has_quorum)
            ]

        await cluster.set_online(3, False)
        await asyncio.sleep(1)
        assert predict(1) == predict(3) == predict(1, 3) == ["unreachable"]
        assert predict(1, 2) == predict(2, 3) == ["degraded"]
        assert predict(9) == predict() == ["not-checked"]
        assert predict(2) == []
        async with cluster.leading():
            await cluster.read_zone()
            assert (predict(1, 2), predict(1, 2, has_quorum=False)) == (["moves"], ["degraded"])
