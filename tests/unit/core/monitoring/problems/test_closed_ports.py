"""Advice about a closed port names its service and says who could connect afterward."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from cloudless.adapters.nftables.firewalls import read_ufw
from cloudless.core.model import (
    ContainerSettings,
    NodeNetwork,
    Port,
    PortProtocol,
    Route,
    RouteTls,
    ServicePort,
    ServiceSpec,
    TaskSpec,
)
from cloudless.core.model.network.encryption import OFF, ON, TESTING, NetworkEncryption
from cloudless.core.monitoring.doctor.problem_rules import merge_problems
from cloudless.core.monitoring.problem_groups.arrangement import arrange_problems
from cloudless.core.network.external_access.network_warnings import list_faults
from cloudless.core.network.external_access.node_network_status import list_nodes
from cloudless.core.network.external_access.workload_addresses import list_entries
from cloudless.core.network.kernel.diagnostics import list_openings
from cloudless.core.network.kernel.firewall import UFW, Firewall, FirewallRule, list_fix_commands
from cloudless.core.network.kernel.gateway_ports import list_gateway_openings
from cloudless.core.network.kernel.host_network import Host
from cloudless.core.network.port_ranges import TASK_PORTS
from cloudless.core.network.service_map import MappedNode, ServiceMap
from tests.unit.core.monitoring.problems.shop import HOSTS, Shop

EDITOR = Port(name="editor", container_port=1880)
ROUTE = Route(hosts=("flows.test",), port="editor", tls=RouteTls.NONE)
OPEN = "ufw allow 1881/tcp"


def build_shop(*commands, **network):
    shop = Shop()
    for number, host in enumerate(sorted(HOSTS), 1):
        report = NodeNetwork(http_port=80, https_port=443, firewall_cures=commands, **network)
        shop.update_node(host, network=report, address=f"10.0.0.{number}:8090")
    return shop


def publish(shop, port=EDITOR, routes=(), address=""):
    published = ServicePort(name=port.name, published=1881, published_address=address)
    ports = tuple(dict.fromkeys((EDITOR, port)))
    shop.add("flows", ports=ports, service=ServiceSpec(ports=(published,), routes=routes))


def list_advice(shop, *namespaces):
    problems = arrange_problems(shop.view, list(shop.problems(*namespaces).values()), shop.now_ms)
    return [problem for problem in problems if "firewall" in problem.message]


def list_deployment_advice(shop, *ref):
    faults = list_faults(shop.view.workloads[ref].record, list_nodes(shop.view, restricted=False), {})
    return [fault for fault in faults if "firewall" in fault]


@pytest.mark.parametrize(
    ("address", "audience"), [("", "everyone, including the internet"), ("10.0.0.1", "everyone who can reach 10.0.0.1")]
)
def test_one_problem_names_the_service_and_who_could_reach_it(address, audience):
    shop = build_shop(OPEN)
    publish(shop, address=address)
    (problem,) = list_advice(shop)
    assert problem.message == "the firewall of h1, h2, h3 blocks port 1881/tcp of service shop/flows"
    assert problem.fix.endswith(f"`{OPEN}` would open shop/flows to {audience}.")
    (finding,) = merge_problems([problem], [])
    assert (finding.code, finding.says, finding.cure) == ("firewall-blocks", problem.message, problem.fix)


@pytest.mark.parametrize("port", [EDITOR, replace(EDITOR, name="second")])
def test_a_closed_port_that_a_route_serves_is_no_problem(port):
    shop = build_shop(OPEN)
    publish(shop, port, (replace(ROUTE, allow_from=("10.90.0.250",)),))
    assert list_advice(shop) == list_deployment_advice(shop, "shop", "flows") == []
    entries = list_entries(shop.view.workloads["shop", "flows"].record, list_nodes(shop.view, restricted=False), "test")
    assert "on h1; closed by the firewall" in [entry.note for entry in entries]


@pytest.mark.parametrize(
    "port", [Port(name="ssh", container_port=22), replace(EDITOR, name="quic", protocol=PortProtocol.UDP)]
)
def test_a_route_does_not_cover_the_other_ports_of_its_service(port):
    shop = build_shop(f"ufw allow 1881/{port.protocol.value}")
    publish(shop, port, (ROUTE,))
    assert [problem.id for problem in list_advice(shop)] == ["service-port-closed/shop/flows"]


def test_another_project_gets_no_advice():
    shop = build_shop(OPEN)
    publish(shop)
    shop.add("web", "blog", ports=(EDITOR,), service=ServiceSpec(routes=(ROUTE,)))
    assert list_advice(shop, "blog") == list_deployment_advice(shop, "blog", "web") == []


def test_no_advice_opens_a_port_that_another_program_holds():
    shop = build_shop(OPEN, port_faults={"1881/tcp": "another program is listening"})
    publish(shop)
    assert list_advice(shop) == []


def test_the_advice_for_a_node_contains_only_the_ports_of_the_cluster():
    shop = build_shop("ufw allow 443/tcp", OPEN, "ufw prepend allow 27017/tcp && ufw allow 27017/tcp")
    assert {problem.fix for problem in list_advice(shop)} == {
        "Run `ufw allow 443/tcp` as root on that host; everyone can then reach the proxy on 443/tcp."
    }


def test_a_routed_host_port_is_opened_only_to_the_other_proxies():
    shop = build_shop(OPEN)
    shop.add("flows", on="h1", ports=(replace(EDITOR, host_port=1881),), service=ServiceSpec(routes=(ROUTE,)))
    (problem,) = list_advice(shop)
    assert problem.fix == (
        "To admit only the proxies that serve its route, run `ufw allow proto tcp from 10.0.0.2 to any port 1881 && "
        "ufw allow proto tcp from 10.0.0.3 to any port 1881` as root on h1."
    )


def test_firewalld_gets_a_rich_rule_for_one_client():
    shop = build_shop("firewall-cmd --permanent --zone=public --add-port=1881/tcp", "firewall-cmd --reload")
    shop.add("flows", on="h1", ports=(replace(EDITOR, host_port=1881),))
    (problem,) = list_advice(shop)
    assert (
        "`firewall-cmd --permanent --zone=public --add-rich-rule='rule family=ipv4 source address=CLIENT_ADDRESS "
        "port port=1881 protocol=tcp accept' && firewall-cmd --reload` as root on h1."
    ) in problem.fix


@pytest.mark.parametrize("state", [OFF, TESTING, ON])
def test_encryption_needs_both_udp_ports_from_the_other_nodes(state):
    nodes = (MappedNode(id="h1", host="10.0.0.1"), MappedNode(id="h2", host="10.0.0.2"))
    services = ServiceMap(nodes=nodes, encryption=NetworkEncryption(state=state))
    openings = list(list_openings(services, Host(node_id="h1", address="10.0.0.1"), (), TASK_PORTS))
    expected = () if state == OFF else ("ufw allow proto udp from 10.0.0.2 to any port 31900:31901",)
    assert list_fix_commands(Firewall(name=UFW), openings) == expected
    assert list_fix_commands(Firewall(name=UFW, rules=(FirewallRule(ports=TASK_PORTS),)), openings) == ()


GATEWAY = ContainerSettings(extra_hosts={"host.docker.internal": "host-gateway"})
MODEL = {"MODEL_URL": "http://host.docker.internal:11434"}
FOR_DOCKER = ("-i docker0 -p tcp --dport 11434 -j ACCEPT", "-s 172.16.0.0/12 -j ACCEPT")
ADMIT = "ufw allow proto tcp from 10.219.0.0/16 to any port {} comment shop/chat"


def list_gateway_commands(env, rules, container=GATEWAY):
    firewall = read_ufw(["-A ufw-before-input -j ufw-user-input", *(f"-A ufw-user-input {rule}" for rule in rules)])
    task = SimpleNamespace(namespace="shop", workload="chat", spec=TaskSpec(env=env, container=container))
    openings = list_gateway_openings(ServiceMap(), Host(node_id="h1", firewall=firewall), [task], "10.219.0.0/16")
    return list_fix_commands(firewall, openings)


@pytest.mark.parametrize(
    ("env", "rules", "ports"),
    [
        (MODEL, FOR_DOCKER, [11434]),
        (MODEL, (), [11434]),
        (MODEL, ("-s 10.219.0.0/16 -p tcp --dport 11434 -j ACCEPT",), []),
        (MODEL, ("-i br-+ -j ACCEPT",), []),
        (MODEL, ("-p tcp --dport 11434 -j ACCEPT",), []),
        ({"STATSD": "host.docker.internal:8125"}, ("-s 10.219.0.0/16 -p udp --dport 8125 -j ACCEPT",), []),
        ({"DB_HOST": "host.docker.internal", "DB_PORT": "3307", "PORT": "80"}, (), [3307]),
        ({"DB": "postgres://app@host.docker.internal/app", "API": "my.host.docker.internal:81"}, (), [5432]),
        ({}, FOR_DOCKER, ["PORT", 11434]),
        ({}, (*FOR_DOCKER, "-s 10.219.0.0/16 -p tcp --dport 3306 -j ACCEPT"), []),
        ({}, ("-s 172.31.0.0/16 -j ACCEPT", "-p tcp --dport 22 -j ACCEPT"), []),
    ],
)
def test_the_rule_for_a_program_on_the_host_names_its_port(env, rules, ports):
    assert list_gateway_commands(env, rules) == tuple(map(ADMIT.format, ports))


@pytest.mark.parametrize("container", [ContainerSettings(), replace(GATEWAY, host_network=True)])
def test_a_container_that_does_not_use_the_gateway_needs_no_rule(container):
    assert list_gateway_commands(MODEL, FOR_DOCKER, container) == ()


def test_up_and_doctor_name_the_rule_only_for_the_service_that_uses_the_host():
    shop = build_shop(*list_gateway_commands(MODEL, FOR_DOCKER))
    shop.add("chat", container=GATEWAY)
    shop.add("other", container=GATEWAY)
    (problem,) = list_advice(shop)
    assert problem.message.endswith("blocks connections from service shop/chat to port 11434/tcp of the host")
    assert f"run `{ADMIT.format(11434)}` as root" in problem.fix
    assert list_deployment_advice(shop, "shop", "chat") == [f"{problem.message}. {problem.fix}"]
    assert list_deployment_advice(shop, "shop", "other") == []
