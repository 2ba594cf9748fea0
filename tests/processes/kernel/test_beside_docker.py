"""The kernel rules alongside a real Docker engine that runs in a node's namespace with its packet filter on."""

from __future__ import annotations

import asyncio
from contextlib import closing
from dataclasses import replace

from cloudless.agent.network import docker_network_monitor
from cloudless.agent.network.component_factory import build_docker_monitor
from cloudless.core.network.internal_dns.docker_networks import bridge_name
from cloudless.core.network.service_map import MappedService
from tests.processes.kernel.beside_docker_fixtures import BRIDGE_FILTER, start_container
from tests.processes.kernel.lan import NAMES, PROTOCOLS, SILENCE_S, WEB, eventually, talk, web

FAR = "10.218.0.3"


def test_a_private_workload_is_reached_by_its_networks_the_node_and_its_published_port(lan, engine):
    a, b = lan.a, lan.b
    a.run(f"echo 1 > {BRIDGE_FILTER}")
    lan.apply(web())
    near, db = start_container(lan, engine, "near", 20001)
    _, api = start_container(lan, engine, "api", 20002, workload="api")
    _, front = start_container(lan, engine, "front", 20003, workload="front")
    far = b.start_task("far", 20004)
    private = (web(near, networks=("back",), published=8080), web(far, name="far", address=FAR, networks=("back",)))
    clients = (
        MappedService(namespace="shop", name="api", networks=("front", "back")),
        MappedService(namespace="shop", name="front", networks=("front",)),
    )
    ways = ((WEB, 80), (FAR, 80), (a.address, 20001), (b.address, 20004), (db.address, 90))
    lan.apply(*private, *clients)
    a.start_agent(check_s=0.3)
    lan.apply(*private, *clients)
    for protocol in PROTOCOLS:
        for way in ways:
            # Docker's own relay answers a container's UDP from another address.
            for client in (a,) if (way, protocol) == ((a.address, 20001), "udp") else (api, db, a):
                assert client.ask(*way, protocol).startswith(("near", "far"))
            assert front.is_ignored(*way, protocol)
        assert b.ask(WEB, 80, protocol).startswith("near")
        assert all(client.ask(a.address, 8080, protocol).startswith("near") for client in (front, lan.outsider))
    lan.apply(*private, clients[1])
    assert api.is_ignored(WEB, 80)
    lan.apply(*(replace(one, networks=("back", "cluster")) for one in private))
    assert all(front.ask(*way).startswith(("near", "far")) for way in ways)
    assert "from_container" not in a.run("nft list ruleset")


def test_containers_reach_services_and_are_reached_only_as_they_should(lan, engine):
    a, outsider = lan.a, lan.outsider
    lan.apply(web())
    with closing(engine.client()) as client:
        client.create_network("other")
    task, one = start_container(lan, engine, "one", 20001)
    _, beside = start_container(lan, engine, "beside", 20002)
    _, apart = start_container(lan, engine, "apart", 20003, "other")
    far = web(lan.b.start_task("far", 20004), name="far", address=FAR, published=8081)
    services = (web(task, published=8080), far, web(a.start_task("process", 20005), name="p", address="10.218.0.4"))
    a.serve(61053, "names")
    a.do(a.rules.redirect_dns, 61053)
    lan.apply(*services)
    assert "-P FORWARD DROP" in a.run("iptables -S")

    outsider.run(f"ip route add default via {a.address}")
    for protocol in PROTOCOLS:
        assert outsider.ask(a.address, 8080, protocol) == "one 192.0.2.9"
        assert outsider.ask(a.address6, 20009, protocol) == "refused"
        for address, port in ((a.address, 20001), (a.address6, 20001), (one.address, 90)):
            assert outsider.is_ignored(address, port, protocol)
        assert beside.ask(WEB, 80, protocol) == f"one {beside.address}"

    # What Docker 28 adds.
    a.run(f"iptables -t raw -A PREROUTING -d {apart.address} ! -i br-+ -j DROP")
    a.run(f"iptables -t raw -A PREROUTING -d {one.address} ! -i {engine.bridge} -j DROP")
    for filters_bridges in (1, 0):
        a.run(f"echo {filters_bridges} > {BRIDGE_FILTER}")
        a.start_agent(check_s=0.3)
        lan.apply(*services)
        for protocol in PROTOCOLS:
            assert lan.b.ask(WEB, 80, protocol) == "one 192.0.2.2"
            assert a.ask(WEB, 80, protocol) == a.ask("127.0.0.1", 8080, protocol) == "one 192.0.2.1"
            assert outsider.ask(a.address, 8081, protocol) == "far 192.0.2.1"
            for client in (one, beside, apart):
                assert client.ask(WEB, 80, protocol).startswith("one")
                assert client.ask(a.address, 8080, protocol).startswith("one")
                assert client.ask(FAR, 80, protocol) == "far 192.0.2.1"
                assert client.ask("10.218.0.4", 80, protocol) == f"process {client.address}"
                assert client.ask(NAMES, 53, protocol) == f"names {client.address}"
                assert client.ask(WEB, 81, protocol) == "refused"

    engine.stop()
    a.run("iptables -F")
    a.do(engine.start)
    eventually(lambda: outsider.ask(a.address, 8081, within_s=SILENCE_S).startswith("far"))
    eventually(lambda: "cloudless" in a.run("iptables -S DOCKER-USER"))


def test_a_flushed_firewall_is_reported_and_running_containers_stay_connected(lan, engine, monkeypatch):
    a, outsider = lan.a, lan.outsider
    monkeypatch.setattr(docker_network_monitor, "CONFIRM_DELAY_S", 0.1)
    monitor = build_docker_monitor(a.settings, a.rules, lambda: None)
    lan.stack.callback(a.do, a.do(lambda: asyncio.create_task(monitor.run())).cancel)
    with closing(engine.client()) as client:
        client.create_network("shop", options={"com.docker.network.bridge.name": bridge_name("shop")})
    lan.apply(web())
    task, inside = start_container(lan, engine, "one", 20001, "shop")
    lan.apply(web(task))
    outsider.serve(25, "mail")
    established = inside.open()
    established.connect((outsider.address, 25))
    assert monitor.list_conditions() == []

    for flush in ("iptables -F", "nft flush ruleset"):
        a.run(flush)
        eventually(lambda: inside.ask(outsider.address, 25, within_s=SILENCE_S) == "mail 192.0.2.1")
        assert [condition.kind for condition in monitor.list_conditions()] == ["docker-firewall-missing"]
        assert inside.ask(outsider.address, 25, "udp") == talk(established) == "mail 192.0.2.1"
        assert lan.b.ask(WEB, 80) == "one 192.0.2.2"
        assert outsider.is_ignored(a.address, 20001)

    engine.stop()
    a.do(engine.start)
    eventually(lambda: not monitor.list_conditions())
    eventually(lambda: 'iifname "br-' not in a.run("nft list chain inet cloudless forward"))
