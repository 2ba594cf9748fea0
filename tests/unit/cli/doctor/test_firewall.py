"""Whom a firewall is advised to let in at the cluster's own ports."""

from ipaddress import IPv4Network

import pytest

from cloudless.cli.doctor import firewall
from cloudless.cli.install.host_network import warn_about_firewall
from cloudless.core.monitoring.doctor import ClusterFacts, CoordinatorFacts, MemberFacts
from cloudless.core.network.kernel.firewall import UFW, Firewall, FirewallRule
from cloudless.settings import read_agent_settings, read_coordinator_settings

ROUTES = [("eth0", 0, 0), ("eth1", 0x0A000000, 0xFF000000), ("eth1", 0x0A000000, 0xFFFFFF00)]
OUTER = ("ufw allow 8080/tcp", "ufw allow 8070/tcp")


@pytest.fixture
def rules(monkeypatch):
    held = []
    monkeypatch.setattr(firewall, "find_firewall", lambda: Firewall(name=UFW, rules=tuple(held)))
    monkeypatch.setattr(firewall, "read_routes", lambda: ROUTES)
    return held


def coordinator(host, **more):
    told = {"NODE_ID": "c1", "BIND_ADDR": f"{host}:8080", "RAFT_ADDR": f"{host}:3000", **more}
    return {f"CLOUDLESS_{name}": value for name, value in told.items()}


def allow(source, port):
    return f"ufw allow proto tcp from {source} to any port {port}"


def test_a_private_network_is_let_in_as_a_whole_and_other_coordinators_one_by_one(rules):
    first = read_coordinator_settings(coordinator("10.0.0.1", BOOTSTRAP="true"))
    assert firewall.find_firewall_commands(first) == (*OUTER, allow("10.0.0.0/24", 3000))
    told = {"NODE_ID": "n1", "AGENT_ADDR": "10.0.0.7:8090", "COORDINATOR_ADDR": "10.0.0.1:8080,203.0.113.5:8080"}
    agent = read_agent_settings({f"CLOUDLESS_{name}": value for name, value in told.items()})
    assert firewall.find_firewall_commands(agent) == (allow("10.0.0.0/24", 8090), allow("203.0.113.5", 8090))


def test_a_lone_coordinator_elsewhere_keeps_its_peer_port_shut_and_says_how_others_join(rules, capsys):
    warn_about_firewall(read_coordinator_settings(coordinator("203.0.113.1", BOOTSTRAP="true")))
    said = capsys.readouterr().err
    assert f"run `{' && '.join(OUTER)}`" in said
    assert allow("ADDRESS", 3000) in said


def test_the_doctor_names_the_member_that_is_kept_out(rules):
    home = IPv4Network("10.0.0.0/24")
    rules += [FirewallRule(ports=range(8070, 8081)), FirewallRule(ports=range(3000, 3001), source=home)]
    hosts = ("10.0.0.1", "10.0.0.2", "203.0.113.5")
    members = tuple(MemberFacts(id=id, peer_urls=(f"https://{host}:3000",)) for id, host in enumerate(hosts))
    cluster = ClusterFacts(coordinators=(CoordinatorFacts(address="10.0.0.1:8080", id="c1", members=members),))
    assert firewall.find_coordinator_firewall_commands(coordinator("10.0.0.1"), cluster) == (
        allow("203.0.113.5", 3000),
    )
