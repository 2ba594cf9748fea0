"""Service addresses: one each, unique, stable, and slow to be used again."""

from ipaddress import ip_address, ip_network

from hypothesis import given
from hypothesis import strategies as st

from cloudless.core import keys
from cloudless.core.model import NetworkRecord, Port, ServiceAddress
from cloudless.core.network.service_addresses import REUSE_COOLDOWN_MS, find_address, name_server_of, plan_addresses
from tests.harness.builders import TestCluster, build_malformed, build_workload

OF_FIVE = "10.9.0.0/29"


def cluster_with(names, service_range=OF_FIVE):
    cluster = TestCluster()
    cluster.put(keys.NETWORK, NetworkRecord(service_range=service_range))
    add(cluster, names)
    return cluster


def add(cluster, names):
    for name in names:
        cluster.add_workload(build_workload(name, ports=(Port(name="http"),)))


def settle(cluster, now_ms=1):
    """Plan until nothing is left to do; return the addresses by name."""
    for _ in range(2):
        assert not cluster.commit(plan_addresses(cluster.machine, now_ms).changes)
    assert not plan_addresses(cluster.machine, now_ms).changes
    return {name: found for name in "abcdefg" if (found := find_address(cluster.machine, "default", name))}


def spoil(cluster, key):
    revision = cluster.machine.revision + 1
    cluster.machine.apply(revision, [build_malformed(key, revision)])


def test_a_full_range_has_given_all_but_its_ends_and_the_name_server():
    cluster = cluster_with("abcdef")
    assert sorted(settle(cluster).values()) == [f"10.9.0.{n}" for n in range(2, 7)]
    assert name_server_of(OF_FIVE) == "10.9.0.1"
    assert plan_addresses(cluster.machine, 1).left_out == (("default", "f"),)


def test_there_is_none_without_ports():
    cluster = cluster_with("")
    cluster.add_workload(build_workload("a"))
    assert not settle(cluster)


def test_a_released_address_rests_and_is_forgotten_then():
    cluster = cluster_with("a")
    former = settle(cluster)["a"]
    cluster.delete(keys.workload("default", "a"))
    assert not settle(cluster)
    add(cluster, "bcde")
    assert former not in settle(cluster).values()
    settle(cluster, REUSE_COOLDOWN_MS + 1)
    assert len(cluster.machine.entries_of(ServiceAddress)) == 4


def test_a_cluster_restored_from_before_a_workload_gives_it_the_same_address():
    assert settle(cluster_with("abc", "10.9.0.0/16"))["c"] == settle(cluster_with("c", "10.9.0.0/16"))["c"]


def test_unreadable_records_cost_no_address():
    cluster = cluster_with("ab", "10.9.0.0/16")
    before = settle(cluster)
    for key in (keys.workload("default", "a"), keys.service_address("default", "b"), keys.NETWORK):
        spoil(cluster, key)
        assert settle(cluster) == before


def test_of_two_with_one_address_the_older_keeps_it():
    cluster = cluster_with("ab")
    address = settle(cluster)["b"]
    cluster.put(keys.service_address("default", "a"), ServiceAddress(namespace="default", name="a", address=address))
    after = settle(cluster)
    assert after["a"] != after["b"] == address


@given(st.lists(st.sampled_from([*"abcdefg", OF_FIVE, "10.9.0.0/28", "10.8.0.0/30"]), max_size=30))
def test_addresses_are_unique_and_stay_while_workloads_and_ranges_come_and_go(steps):
    cluster, network, before = cluster_with(""), ip_network(OF_FIVE), {}
    for step in steps:
        if "/" in step:
            network = ip_network(step)
            cluster.put(keys.NETWORK, NetworkRecord(service_range=step))
        elif ("default", step) in cluster.machine.workloads:
            cluster.delete(keys.workload("default", step))
        else:
            add(cluster, step)
        after, usable = settle(cluster), list(network.hosts())[1:]
        assert len(set(after.values())) == len(after) == min(len(cluster.machine.workloads), len(usable))
        assert all(ip_address(address) in usable for address in after.values())
        assert all(after[name] == was for name, was in before.items() if name != step and ip_address(was) in usable)
        before = after
