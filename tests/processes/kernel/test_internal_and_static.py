"""The kernel rules for `internalOnly`, `sharedNetworks` and `staticAddresses`, with containers of a real Docker."""

from __future__ import annotations

import re
from contextlib import closing
from dataclasses import replace
from ipaddress import IPv4Network

import pytest
from docker.types import IPAMConfig, IPAMPool

from cloudless.adapters.docker.container_config import LABEL_AGENT, LABEL_ATTEMPT, LABEL_TASK
from cloudless.core.model import ContainerSettings, ExecutorKind, TaskDesired, TaskSpec, TaskState
from cloudless.core.network.internal_dns.docker_networks import bridge_name
from cloudless.core.network.service_map import MappedService
from cloudless.core.tasks.state_machine_types import LocalTask
from cloudless.errors import ExecutorUnavailable
from cloudless.ports import StartRequest
from tests.docker_engine import IMAGE
from tests.processes.kernel import beside_docker_fixtures as beside_docker
from tests.processes.kernel.lan import PROTOCOLS, WEB, Machine, eventually, web

SUBNET, GATEWAY, STATIC = "10.219.0.0/23", "10.219.0.1", "172.22.1.254"


def add_task(node, name, state=TaskState.STARTING, **container):
    spec = TaskSpec(executor=ExecutorKind.DOCKER, container=ContainerSettings(**container))
    owner = {"namespace": "shop", "workload": name, "workload_uid": "u", "task_generation": 1, "slot": 0}
    desired = TaskDesired(id=name, node_id=node.name, spec=spec, **owner)
    node.do(node.tasks.update, {name: LocalTask(desired=desired, state=state, attempt=1)})
    return desired


def start_container(lan, client, name, **container):
    node, desired = lan.a, add_task(lan.a, name, **container)
    address = node.do(node.rules.reserve_address, desired, 1, IPv4Network(SUBNET))
    node.do(node.rules.before_start, desired, StartRequest(task_id=name, attempt=1, spec=desired.spec, address=address))
    created = client.create_container(
        IMAGE,
        ["sleep", "1000"],
        labels={LABEL_AGENT: "agent", LABEL_TASK: name, LABEL_ATTEMPT: "1"},
        stop_signal="SIGKILL",
        host_config=client.create_host_config(network_mode="shop"),
        networking_config={"EndpointsConfig": {"shop": {"IPAMConfig": {"IPv4Address": address}}}},
    )
    client.start(created)
    add_task(node, name, TaskState.RUNNING, **container)
    return lan.keep(Machine(f"/proc/{client.inspect_container(created)['State']['Pid']}/ns/net"))


def test_an_internal_container_reaches_only_services_and_a_static_address_serves_only_members(lan, engine):
    node, outsider = lan.a, lan.outsider
    outsider.serve(70, "internet")
    node.serve(70, "node")
    node.run(f"ip route add default via {outsider.address}")
    outsider.run(f"ip address add {STATIC}/32 dev lo")
    shared = {"networks": ("default",), "shared_networks": ("data",)}
    services = (
        web(lan.b.start_task("far", 20001), static_addresses={"data": STATIC}, **shared),
        MappedService(namespace="shop", name="db", networks=("back",), shared_networks=("data",)),
        MappedService(namespace="shop", name="front", networks=("back",)),
    )
    lan.apply(*services)
    with closing(engine.client()) as client:
        options = {"com.docker.network.bridge.name": bridge_name("shop")}
        client.create_network("shop", "bridge", options, IPAMConfig(pool_configs=[IPAMPool(SUBNET, gateway=GATEWAY)]))
        db, front = start_container(lan, client, "db", internal_only=True), start_container(lan, client, "front")

    for protocol in PROTOCOLS:
        assert all(db.ask(address, 80, protocol).startswith("far") for address in (WEB, STATIC))
        assert all(db.is_ignored(address, 70, protocol) for address in (outsider.address, node.address, GATEWAY))
        assert front.is_ignored(WEB, 80, protocol)
        assert front.ask(outsider.address, 70, protocol).startswith("internet")
    assert db.ask(STATIC, 70) == "refused"
    assert all(client.ask(STATIC, 70).startswith("internet") for client in (front, node))

    add_task(node, "monitor", TaskState.RUNNING, host_network=True)
    eventually(lambda: node.ask(STATIC, 80).startswith("far"))

    unreserved = add_task(node, "late", internal_only=True)
    with pytest.raises(ExecutorUnavailable, match="cannot block the task's internet access"):
        node.do(node.rules.before_start, unreserved, StartRequest(task_id="late", attempt=1, spec=unreserved.spec))

    # The next agent has neither a service map, nor the container addresses, nor an answer from Docker.
    node.stop_agent()
    (node.data_dir / "kernel-rules.json").unlink()
    node.run("nft delete table inet cloudless")
    node.docker_host = f"unix://{node.data_dir}/no-engine"
    node.start_agent(without_map=True)
    eventually(lambda: "from_internal" in node.run("nft list ruleset"))
    assert db.is_ignored(outsider.address, 70)


@pytest.mark.parametrize("internal_only", [True, False])
def test_a_preview_reaches_neither_nodes_nor_other_namespaces(lan, engine, internal_only):
    node, outsider, visible, private = lan.a, lan.outsider, "10.218.9.9", "192.168.77.1"
    for machine in (node, lan.b, outsider):
        machine.serve(70, "host")
    node.run(f"ip route add default via {outsider.address}")
    outsider.run(f"ip address add {private}/32 dev lo")
    production = replace(web(lan.b.start_task("production", 20002)), namespace="other", address=visible)
    lan.apply(production, web(lan.b.start_task("own", 20001)))
    with closing(engine.client()) as client:
        options = {"com.docker.network.bridge.name": bridge_name("shop")}
        client.create_network("shop", "bridge", options, IPAMConfig(pool_configs=[IPAMPool(SUBNET, gateway=GATEWAY)]))
        preview = start_container(lan, client, "app", preview_disk_mb=1, internal_only=internal_only)

    assert preview.ask(WEB, 80).startswith("own")
    for target in ((visible, 80), (lan.b.address, 20002), (lan.b.address, 70), (GATEWAY, 70), (private, 70)):
        assert node.ask(*target).startswith(("production", "host"))
        assert preview.is_ignored(*target)
    assert preview.is_ignored(outsider.address, 70) if internal_only else "host" in preview.ask(outsider.address, 70)


def test_a_connection_between_static_addresses_on_one_node_comes_from_the_static_address(lan, engine):
    lan.a.run(f"echo 1 > {beside_docker.BRIDGE_FILTER}")
    lan.apply(web())
    task, _ = beside_docker.start_container(lan, engine, "near", 20001)
    _, client = beside_docker.start_container(lan, engine, "api", 20002, workload="api")
    lan.apply(
        web(task, networks=("back",), static_addresses={"back": STATIC}),
        MappedService(namespace="shop", name="api", networks=("back",), static_addresses={"back": "172.22.1.248"}),
    )
    for protocol in PROTOCOLS:
        assert client.ask(STATIC, 80, protocol) == "near 172.22.1.248"
        assert re.fullmatch(r"near (?!172\.22\.1\.248)[\d.]+", client.ask(WEB, 80, protocol))
