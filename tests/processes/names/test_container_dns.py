"""Containers find workloads in kernel mode and each other in plain mode, on an engine with its packet filter on."""

from __future__ import annotations

import asyncio
import tempfile
from contextlib import ExitStack, closing
from dataclasses import replace
from pathlib import Path

import pytest

from cloudless.adapters.docker import Engine
from cloudless.adapters.docker.container_config import build_container_config, container_name
from cloudless.adapters.docker.networks import Networks
from cloudless.cli.install.host_network import remove_name_server_and_networks
from cloudless.core.model import Dns, ExecutorKind, NetworkAlias, NetworkNames, Port, Route
from cloudless.core.network.internal_dns.docker_networks import NODE, bridge_name, network_name
from cloudless.core.network.service_map import ProxySecrets
from cloudless.errors import ExecutorUnavailable
from tests.docker_engine import DockerDaemon, find_lack
from tests.mock_resolver import map_of, mock_resolver, service
from tests.processes.names.host import container

pytestmark = [pytest.mark.integration, pytest.mark.docker]

DB, WEB = service(aliases=("postgres",)), service("web", address="")
OTHER = service("db", "blog", "10.218.0.3")


@pytest.fixture(scope="module")
def daemon(host):
    if lack := find_lack():
        pytest.skip(lack)
    daemon = DockerDaemon(Path(tempfile.mkdtemp(prefix="cldocker-")))
    daemon.network_flags = ()
    try:
        host.do(daemon.start)
        daemon.load_image()
        yield daemon
    finally:
        host.do(daemon.discard)


@pytest.fixture
def engine(daemon):
    yield daemon
    daemon.clear()


def list_networks(engine):
    with closing(engine.client()) as client:
        return sorted(row["Name"] for row in client.networks(filters={"type": "custom"}))


def test_containers_find_the_workloads_of_their_own_namespace_in_kernel_mode(engine, new_agent):
    agent = new_agent(engine)
    agent.apply(DB, WEB, OTHER)
    bridged = agent.start(container())
    for task in (bridged, agent.start(container(host_network=True))):
        found = agent.find(task, "db", "postgres", "db.blog.cloudless", "wiki", "example.test", "nobody")
        assert found == [DB.address, DB.address, OTHER.address, "192.0.2.1", "192.0.2.3", "-"]
    # As nginx asks: for the bare name.
    assert DB.address in agent.run(bridged, "nslookup", "-type=a", "db.", "127.0.0.11")
    assert "ndots:0" in agent.run(bridged, "cat", "/etc/resolv.conf")
    assert agent.find(agent.start(container(), "db", "blog"), "db", "postgres") == [OTHER.address, "-"]
    searching = agent.start(container(dns=Dns(search=("corp.test",))))
    assert agent.find(searching, "db", "postgres") == ["192.0.2.2", DB.address]
    assert agent.fault == ""


BACK = service(aliases=("postgres",), networks=("back",), names=NetworkNames(aliases=(NetworkAlias(name="sql.test"),)))
API = service("api", address="10.218.0.4", networks=("front", "back"))
FRONT = service("web", address="10.218.0.5", networks=("front", "cluster"))
STRANGER = service("api", "blog", "10.218.0.6", networks=("back",))


def test_a_container_finds_only_who_shares_a_network_from_its_start_on_and_follows_a_change(engine, new_agent):
    agent = new_agent(engine)
    agent.apply(BACK, API, FRONT, STRANGER)
    names = ("postgres", "db.shop.cloudless", "db.shop.svc.cloudless", "api.shop.cloudless", "web.shop.cloudless")
    everything = [BACK.address, BACK.address, "10.0.0.1", API.address, FRONT.address]
    # This rig tells nobody that a container has started: what it may is settled before.
    api, web, job = (agent.start(container(), name) for name in ("api", "web", "job"))
    assert f"inet {api.address}/" in agent.run(api, "ip", "address")
    assert agent.find(api, *names) == agent.find(agent.start(container(host_network=True)), *names) == everything
    assert agent.find(web, *names) == ["-", "-", "-", API.address, FRONT.address]
    for outside in (job, agent.start(container(), "api", "blog")):
        assert agent.find(outside, *names) == ["-", "-", "-", "-", FRONT.address]
    agent.apply(BACK, API, FRONT, service("job", address="", networks=("back",)))
    assert agent.find(job, *names) == everything
    agent.apply(DB, API, FRONT)
    assert agent.find(web, *names) == everything


def test_a_route_wins_over_a_workload_name_and_leads_to_the_proxy_if_dns_has_no_record(host, engine, new_agent):
    agent = new_agent(engine)
    routed = replace(WEB, routes=(Route(hosts=("example.test", "app.test")),))
    services = map_of(routed, service("example.test"), OTHER)
    services = replace(services, nodes=tuple(replace(node, proxy=True) for node in services.nodes))
    for part in agent.parts:
        host.do(part.apply, services, ProxySecrets())
    assert agent.find(agent.start(container()), "example.test", "app.test") == ["192.0.2.3", "10.0.0.1"]
    assert agent.find(agent.start(container(), "db", "blog"), "example.test", "app.test") == ["192.0.2.3", "-"]


def test_a_container_queries_its_own_dns_server_only_for_names_outside_the_cluster(host, engine, new_agent):
    agent = new_agent(engine)
    agent.apply(DB, WEB)
    resolver = Dns(servers=("10.0.0.1",), search=("corp.test",), cluster_first=True)
    with ExitStack() as stack:
        records = {"example.test": "192.0.2.8", "db.corp.test": "192.0.2.9"}
        host.do(stack.enter_context, mock_resolver("10.0.0.1", 53, records))
        task = agent.start(container(dns=resolver))
        assert agent.find(task, "db", "example.test", "wiki.corp.test") == [DB.address, "192.0.2.8", "-"]


def test_networks_hide_names_in_plain_mode_where_no_port_is_declared(engine, new_agent):
    agent = new_agent(engine, "ours")
    agent.apply(*(replace(one, address="", ports=(), discovers_ports=True) for one in (BACK, API, FRONT, STRANGER)))
    _, api, web = (agent.start(container(discover_ports=True), name) for name in ("db", "api", "web"))
    stranger = agent.start(container(), "api", "blog")
    names = ("postgres", "db.shop.cloudless", "api.shop.cloudless", "web.shop.cloudless")
    found = [[address != "-" for address in agent.find(task, *names)] for task in (api, web, stranger)]
    assert found == [[True, True, True, True], [False, False, True, True], [False, False, False, True]]
    assert [agent.find(task, "sql.test") != ["-"] for task in (api, web, stranger)] == [True, False, False]


def test_containers_of_two_agents_find_each_other_in_plain_mode_and_not_another_cluster(engine, new_agent):
    one, two, stranger = agents = [new_agent(engine, cluster) for cluster in ("ours", "ours", "theirs")]
    for agent in agents:
        agent.apply(DB, WEB, OTHER)
    web = one.start(container())
    assert one.find(web, "postgres") == ["-"]
    db, blog = two.start(container(), "db"), two.start(container(), "db", "blog")
    addresses = two.run(db, "ip", "address")
    found = one.find(web, "db", "postgres", "db.shop.cloudless") + two.find(blog, "postgres.shop.cloudless")
    assert all(f"inet {address}/" in addresses for address in found)
    assert two.find(blog, "postgres", "example.test") == ["-", "192.0.2.3"]
    assert stranger.find(stranger.start(container(hostname="x")), "postgres", "db.shop.cloudless") == ["-", "-"]
    before = list_networks(engine)
    one.host.do(one.names.tear_down)
    assert list_networks(engine) == before


def test_agents_make_a_network_once_and_a_start_outlasts_its_removal(host, engine, new_agent):
    agents = [new_agent(engine, "ours") for _ in range(4)]
    for agent in agents:
        agent.apply(WEB)

    async def prepare_all():
        return await asyncio.gather(*(agent.prepare(container()) for agent in agents))

    requests = host.do(prepare_all)
    assert len({tuple(request.networks) for request in requests}) == 1
    assert len(list_networks(engine)) == 2
    host.do(agents[1].names.tear_down)
    assert list_networks(engine) == []
    with pytest.raises(ExecutorUnavailable):
        host.do(agents[0].executors[ExecutorKind.DOCKER].start, requests[0])


def test_uninstall_leaves_no_server_and_no_network_not_even_for_a_container_yet_to_start(host, engine, new_agent):
    agent = new_agent(engine)
    agent.apply(WEB)
    request = host.do(agent.prepare, container())
    with closing(engine.client()) as client:
        document = build_container_config(request, agent.settings.data_dir.name)
        client.create_container_from_config(document, container_name(request.task_id, request.attempt))
    host.do(asyncio.to_thread, remove_name_server_and_networks, agent.settings)
    assert (list_networks(engine), "names.sock" in host.run("ss -lx")) == ([], False)
    with pytest.raises(ExecutorUnavailable):
        host.do(agent.executors[ExecutorKind.DOCKER].start, request)


@pytest.mark.parametrize("count", [1, pytest.param(40, marks=pytest.mark.slow)])
def test_networks_take_none_of_dockers_pools_and_go_when_twice_found_unused(host, engine, count):
    networks = Networks(Engine(engine.host), "10.219.0.0/16")
    for number in range(count):
        host.do(networks.ensure, f"network-{number}", "ours", ())
    assert host.run("ip route").count("src 10.219.") == count
    assert not host.do(networks.sweep, ["theirs"], immediately=True)
    assert [host.do(networks.sweep, ["ours"]) for _ in range(2)] == [True, False]
    assert list_networks(engine) == []


def test_containers_get_the_mtu_of_the_uplink(host, engine, new_agent):
    agent = new_agent(engine)
    agent.apply(WEB)
    host.run("ip link set eth0 mtu 1400")
    try:
        task = agent.start(container())
    finally:
        host.run("ip link set eth0 mtu 1500")
    assert agent.run(task, "cat", "/sys/class/net/eth0/mtu") == "1400\n"


@pytest.mark.parametrize(("configured", "expected"), [("127.0.0.1", "0.0.0.0"), ("10.0.0.1", "10.0.0.1")])
def test_only_a_loopback_binding_address_of_docker_is_overridden(host, engine, new_agent, configured, expected):
    agent = new_agent(engine)
    agent.apply(WEB)
    with closing(engine.client()) as client:
        # A network inherits this option from `"ip"` or `"default-network-opts"` in daemon.json.
        options = {"name": bridge_name("shop"), "host_binding_ipv4": configured}
        options = {f"com.docker.network.bridge.{key}": value for key, value in options.items()}
        client.create_network(network_name(NODE, "shop"), options=options)
        request = host.do(agent.prepare, replace(container(), ports=(Port(name="http", container_port=80),)))
        host.do(agent.executors[ExecutorKind.DOCKER].start, replace(request, ports={"http": 20001}))
        bindings = client.port(container_name(request.task_id, request.attempt), 80)
    assert bindings == [{"HostIp": expected, "HostPort": "20001"}]
