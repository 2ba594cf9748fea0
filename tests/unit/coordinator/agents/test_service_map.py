"""The service map from the store to the parts of agents, and their word back."""

import pytest

from cloudless.coordinator.agents.heartbeats import HeartbeatTable
from cloudless.coordinator.agents.service_map import changelog
from cloudless.coordinator.agents.sessions import Sessions, SessionSettings
from cloudless.coordinator.api.workloads import WorkloadHandlers
from cloudless.coordinator.controllers.service_addresses import AddressController
from cloudless.core import keys
from cloudless.core.model import (
    Desired,
    NetworkRecord,
    NodeSpec,
    Route,
    SecretRecord,
    SecretVersion,
    ServiceSpec,
)
from cloudless.core.network.map.service_map_entries import MapEntry
from cloudless.errors import Unavailable
from cloudless.ports import Delete, Put, Txn
from cloudless.rpc.v1.workload_pb2 import GetWorkloadRequest
from tests.harness.builders import build_workload
from tests.harness.virtual_time import eventually, running, virtually
from tests.unit.coordinator.agents.map_rig import Node, add_task, coordinating, serving
from tests.unit.coordinator.api.scheduler_fixtures import build_access
from tests.unit.coordinator.leading import CLOCK
from tests.unit.service_records import PORTS, desired, local, observed

LOGIN = "ann:$2b$10$" + "a" * 53


async def write(cluster, operation):
    await cluster.memory.txn(Txn(then=(operation,)), timeout_s=1)
    await CLOCK.sleep(0.1)


async def add_login(cluster):
    version = SecretVersion(number=1, sealed=b"sealed", sealed_with="key")
    await cluster.put(
        keys.secret("default", "users"), SecretRecord(namespace="default", name="users", versions=(version,))
    )
    route = Route(hosts=("app.test",), port="http", basic_auth="users")
    await cluster.add_workload(build_workload(ports=PORTS, service=ServiceSpec(routes=(route,))))


def without_key(*sealed):
    raise Unavailable("the key is on its way")


@virtually
async def test_the_map_comes_before_assignments_and_then_only_what_has_changed():
    async with serving() as (cluster, sessions), Node().following(sessions) as node:
        assert node.heard.index("map_update") < node.heard.index("assignments")
        before = node.kernel.services
        node.updates.clear()
        await cluster.put(keys.task_observed("t1"), observed("t1", sequence=2, message="nothing of note"))
        await CLOCK.sleep(5)
        await cluster.add_workload(build_workload("zoo"))
        await eventually(lambda: len(node.proxy.services.services) == 2, within_s=0.2)
        assert [len(update.entries) for update in node.updates] == [1]
        assert node.kernel.services.services[0] is before.services[0]
        assert node.kernel.services.nodes is before.nodes


@pytest.mark.extended
@virtually
async def test_a_large_map_comes_in_parts_counts_whole_and_is_not_sent_again_by_the_next_coordinator():
    async with serving() as (cluster, sessions):
        for number in range(1_000):
            await add_task(cluster, f"{number:060d}", node_id="n2")
        async with Node().following(sessions) as node:
            assert node.updates[0].more
            assert (len(node.kernel.task_ids), node.kernel.applied_total) == (1_001, 1)
        async with coordinating(cluster, "c2") as other, node.following(other):
            assert not any(update.entries or update.complete for update in node.updates)
            assert node.kernel.applied_total == 1


def test_who_is_further_behind_than_the_log_remembers_gets_the_whole_map():
    kept = changelog.MapChangelog()
    for count in (1, changelog.CHANGES_MAX + 1, 2):
        for number in range(count):
            kept.put(MapEntry(key=f"{count}/{number}", unsure=True))
        kept.publish()
    assert [kept.read_since(version)[1] for version in range(4)] == [True, True, False, False]


@virtually
async def test_an_agent_follows_a_restored_store():
    async with serving() as (cluster, sessions):
        await add_task(cluster, "later")
        async with Node().following(sessions) as node:
            assert node.kernel.task_ids == ["later", "t1"]
    async with serving() as (_, restored), node.following(restored):
        assert node.updates[0].restored
        assert node.kernel.task_ids == ["t1"]


@pytest.mark.parametrize(
    "key",
    [
        keys.workload("default", "web"),
        keys.task_desired("t1"),
        keys.task_observed("t1"),
        keys.node_status("n1"),
        keys.NETWORK,
    ],
)
@virtually
async def test_an_unreadable_record_takes_nothing_down_even_with_a_coordinator_that_never_read_it(key):
    async with serving() as (cluster, sessions):
        async with Node().following(sessions) as node:
            before = node.kernel.services
            await write(cluster, Put(key, b"damaged"))
        async with coordinating(cluster, "c2") as other, node.following(other):
            assert node.kernel.services is before
            await write(cluster, Delete(keys.workload("default", "web")))
            assert not node.kernel.services.services


@virtually
async def test_a_dead_coordinator_stays_trusted_though_the_next_does_not_know_its_address():
    async with serving(list_coordinators=lambda: {"dead": "192.0.2.9:1"}) as (cluster, sessions):
        async with Node().following(sessions) as node:
            pass
        async with coordinating(cluster, list_coordinators=lambda: {"dead": ""}) as other, node.following(other):
            assert node.kernel.services.trusted == ("192.0.2.9",)


async def test_secrets_go_to_proxies_only_stay_while_they_cannot_be_read_and_are_withdrawn():
    """In real time: logins are hashed in a thread."""
    async with serving(decrypt_secret=lambda *sealed: LOGIN.encode()) as (cluster, sessions):
        await add_login(cluster)
        await cluster.put(keys.NETWORK, NetworkRecord(proxy_labels={"edge": "yes"}))
        revision = await cluster.put(keys.node_spec("n1"), NodeSpec(labels={"edge": "yes"}))
        async with Node().following(sessions) as edge, Node("n2", labels={"edge": "yes"}).following(sessions) as other:
            assert await sessions.maps.progress.wait_applied(revision, 60)
            assert not any(update.secrets for update in other.updates)
            await write(cluster, Put(keys.workload("default", "web"), b"damaged"))
            await eventually(lambda: any(update.secrets_unsure for update in edge.updates))
        await add_login(cluster)
        async with coordinating(cluster, decrypt_secret=without_key) as keyless, edge.following(keyless):
            assert edge.proxy.secrets.logins == {"default/users": LOGIN}
            await cluster.put(keys.node_spec("n1"), NodeSpec())
            await eventually(lambda: not edge.proxy.secrets.logins)


@pytest.mark.parametrize(
    ("proxy_takes_s", "reachable", "waits_s"), [(0, True, 0), (2, True, 2), (60, True, 5), (60, False, 0)]
)
@virtually
async def test_a_stop_signal_waits_for_the_slowest_reachable_node(proxy_takes_s, reachable, waits_s):
    async with (
        serving() as (cluster, sessions),
        Node().following(sessions) as own,
        Node("n2").following(sessions) as far,
    ):
        far.proxy.takes_s = proxy_takes_s
        await cluster.set_reachable("n2", reachable)
        await cluster.put(keys.task_desired("t1"), desired("t1", desired=Desired.STOPPED))
        began_s = CLOCK.monotonic_s()
        await own.network.before_stop(local("t1"))
        assert CLOCK.monotonic_s() - began_s == pytest.approx(waits_s, abs=0.3)
        await add_task(cluster, "t2")
        await eventually(lambda: far.kernel.task_ids == ["t2"], within_s=0.2)


@pytest.mark.parametrize(("proxy_takes_s", "waits_s"), [(2, 2), (60, 5)])
@virtually
async def test_a_client_can_wait_until_the_proxies_use_a_change(proxy_takes_s, waits_s):
    async with serving() as (cluster, sessions), Node().following(sessions) as node:
        handlers = WorkloadHandlers(build_access(cluster), maps=sessions.maps.progress)
        node.proxy.takes_s = proxy_takes_s
        await cluster.add_workload(build_workload("zoo"))
        started_s = CLOCK.monotonic_s()
        await handlers.GetWorkload(GetWorkloadRequest(name="zoo", wait_for_network=True), None)
        assert CLOCK.monotonic_s() - started_s == pytest.approx(waits_s, abs=0.3)


@virtually
async def test_a_node_between_two_sessions_is_waited_for():
    async with serving() as (cluster, sessions):
        async with Node().following(sessions) as node:
            pass
        revision = await add_task(cluster, "t2")
        assert not await sessions.maps.progress.wait_applied(revision, 3)
        async with node.following(sessions):
            assert await sessions.maps.progress.wait_applied(revision, 1)


@virtually
async def test_an_address_reaches_the_nodes_and_a_full_range_is_reported_once():
    async with serving() as (cluster, sessions), Node().following(sessions) as node:
        told = []
        await cluster.put(keys.NETWORK, NetworkRecord(service_range="10.9.0.0/30"))
        async with running(AddressController(cluster.replica, CLOCK, told.append).run(1, cluster.committer)):
            await eventually(lambda: node.kernel.services.services[0].address == "10.9.0.2", within_s=0.2)
            await cluster.add_workload(build_workload("db", ports=PORTS))
            await CLOCK.sleep(400)
        assert [event[:2] for event in told] == [("ServiceRangeFull", "workload/default/db")]


@virtually
async def test_a_coordinator_that_has_no_map_sends_no_empty_one_and_assigns_all_the_same():
    async with serving() as (cluster, sessions):
        async with Node().following(sessions) as node:
            pass
        settings = SessionSettings(coordinator_id="c2")
        async with node.following(Sessions(cluster.replica, cluster.committer, HeartbeatTable(CLOCK), CLOCK, settings)):
            assert not node.updates
