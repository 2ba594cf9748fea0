"""Where a node sends connections, and what it writes for that. tests/processes/kernel has the real kernel."""

from __future__ import annotations

from dataclasses import replace

import pytest

from cloudless.core.network.internal_dns.docker_networks import BRIDGE_PREFIX
from cloudless.core.network.kernel.diagnostics import list_faults
from cloudless.core.network.kernel.forwarding_rules import plan_forwards
from cloudless.core.network.kernel.host_network import Host, HostRoute, Link, find_overlaps
from cloudless.core.network.kernel.nftables_table import write_transaction
from cloudless.core.network.kernel.ruleset import build_table
from cloudless.core.network.service_map import MappedNode, MappedPort, MappedService, MappedTask, ServiceMap

HOST = Host(node_id="here", address="192.0.2.1")
NODES = {
    "here": MappedNode(id="here", host="192.0.2.1", region="eu", zone="a"),
    "zone": MappedNode(id="zone", host="192.0.2.2", region="eu", zone="a"),
    "region": MappedNode(id="region", host="192.0.2.3", region="eu", zone="b"),
    "far": MappedNode(id="far", host="192.0.2.4", region="us", zone="a"),
}


def service(places, number=2):
    """With a task on each of `places`; a question mark makes it doubtful."""
    nodes = ((NODES[place.rstrip("?")], place.endswith("?")) for place in places.split())
    tasks = (MappedTask(id=n.id, node_id=n.id, host=n.host, ports={"p": 20000}, doubtful=doubt) for n, doubt in nodes)
    ports = (MappedPort(name="p", numbers=(80,), published=8000 + number),)
    return MappedService(namespace="n", name="s", address=f"10.218.0.{number}", ports=ports, tasks=tuple(tasks))


def map_of(*services):
    return ServiceMap(service_range="10.218.0.0/16", nodes=tuple(NODES.values()), services=services)


def table_of(services):
    return build_table(services, HOST, (), plan_forwards(services, HOST, ()))


@pytest.mark.parametrize(
    ("places", "by_address", "published"),
    [
        ("here zone region far", "here zone", "here"),
        ("region far", "region", "region"),
        ("zone? far", "far", "far"),
        ("zone? far?", "zone far", "zone far"),
        ("here? far", "here", "here"),
        ("", "", ""),
    ],
)
def test_near_tasks_come_first_and_doubtful_ones_last(places, by_address, published):
    names = {node.host: node.id for node in NODES.values()}
    forwards = plan_forwards(map_of(service(places)), HOST, ())
    assert [" ".join(names[target.address] for target in one.targets) for one in forwards] == [by_address, published]


@pytest.mark.parametrize(("has_ufw_docker", "opened"), [(False, [f"{BRIDGE_PREFIX}1"]), (True, [])])
def test_a_firewall_flush_opens_no_ports_of_unmanaged_containers_or_ports_that_ufw_docker_blocks(
    has_ufw_docker, opened
):
    bridges = tuple(Link(name=name, kind="bridge") for name in ("docker0", "br-other", f"{BRIDGE_PREFIX}1"))
    host = replace(HOST, bridges=bridges, docker_rules_missing=True, has_ufw_docker=has_ufw_docker)
    rules = build_table(map_of(), host, (), ()).chains["forward"].rules
    assert [rule.split('"')[1] for rule in rules if "ct status dnat ct mark set" in rule] == opened


def test_a_changed_endpoint_rewrites_only_its_own_chains():
    others = [service("here zone", number) for number in range(3, 203)]
    before, after = (table_of(map_of(service(places), *others)) for places in ("zone", "far"))
    touched = {line.split()[4] for line in write_transaction(before, after).splitlines()}
    assert touched == {"to_10.218.0.2_tcp_80", "to_node_tcp_8002", "stamp"}


@pytest.mark.parametrize(
    "host", ["x; flush ruleset", "fe80::1%; flush ruleset", "0.0.0.0/0", "127.0.0.1", "2001:db8::1"]
)
def test_a_node_without_a_usable_address_is_reported_and_appears_in_no_rule(host):
    task = MappedTask(id="t", node_id="odd", host=host, ports={"p": 20000})
    services = replace(map_of(replace(service(""), tasks=(task,))), nodes=(MappedNode(id="odd", host=host),))
    written = write_transaction(None, table_of(services))
    assert not any(text in written for text in ("ruleset", "dnat ip to", "0.0.0.0/0"))
    assert "nodes without a known IPv4 address (odd)" in " ".join(list_faults(services, HOST))


@pytest.mark.parametrize(
    ("network", "direct", "overlaps"),
    [
        ("10.218.4.0/24", False, ["10.218.4.0/24"]),
        ("10.0.0.0/8", True, ["10.218.0.0/16"]),
        ("10.0.0.0/8", False, []),
        ("0.0.0.0/1", True, []),
        ("10.219.0.0/16", True, []),
    ],
)
def test_networks_overlap_the_range_but_wide_routes_do_not(network, direct, overlaps):
    assert find_overlaps(map_of(), replace(HOST, routes=(HostRoute(network, "eth0", direct),))) == overlaps
