"""How tunnels are planned, and how their faults affect problems, placement and traffic."""

from dataclasses import replace

import pytest

from cloudless.adapters.nftables.wireguard.host_facts import list_ssh_ports
from cloudless.core import keys
from cloudless.core.model import NetworkRecord, NodeNetwork, Port, TaskState
from cloudless.core.model.network.encryption import ENFORCING, SENDING, NetworkEncryption, NodeTunnel
from cloudless.core.network.encryption.switching import plan_progress
from cloudless.core.network.encryption.tunnel_plan import plan_stage, plan_tunnel, to_mapped
from cloudless.core.network.map.service_map_builder import MapAssembly
from cloudless.core.network.map.service_map_entry_builder import derive_entry, list_keys
from cloudless.core.network.public_dns.node_addresses import list_healthy
from cloudless.core.network.service_map import MappedNode, ServiceMap
from cloudless.core.protection.summary import summarize_protection
from tests.unit.core.monitoring.problems.shop import Shop


def set_state(shop, state, **fields):
    shop.cluster.put(keys.NETWORK, NetworkRecord(encryption=NetworkEncryption(state=state, **fields)))


@pytest.fixture
def shop():
    shop = Shop()
    for number in (1, 2, 3):
        network = NodeNetwork(http_port=80, tunnel=NodeTunnel(stage=ENFORCING))
        shop.update_node(f"h{number}", address=f"11.0.0.{number}:8090", network=network)
    set_state(shop, "on")
    return shop


def list_backends(shop, name):
    assembly = MapAssembly()
    for key in list_keys(shop.view):
        assembly.apply_entry(derive_entry(shop.view, key, "cloudless", {}))
    return next(service.tasks for service in assembly.build(1).services if service.name == name)


def test_a_broken_pair_is_a_problem_only_while_both_nodes_are_online(shop):
    shop.update_node("h3", network=NodeNetwork(tunnel=NodeTunnel(stage=ENFORCING, faults={"h2": "blocked"})))
    assert "allow UDP port 31900" in shop.problems()["tunnel-broken/h2+h3"].message
    shop.cut_power("h2")
    assert "tunnel-broken/h2+h3" not in shop.problems()


def test_an_isolated_node_is_avoided_and_keeps_its_tasks(shop):
    shop.add("web", on="h3", ports=(Port(name="http"),))
    shop.report("web", TaskState.RUNNING, host="11.0.0.3", ports={"http": 20001})
    shop.set_condition("h3", "tunnel-down", "blocked")
    shop.add("api", replicas=6)
    assert {task.desired.workload for task in shop.view.tasks.values() if task.desired.node_id == "h3"} == {"web"}
    assert [task.doubtful for task in list_backends(shop, "web")] == [True]
    assert {node.id for node in list_healthy(shop.view)} == {"h1", "h2"}


@pytest.mark.parametrize("host", ["2001:db8::3", "h3.example.com"])
def test_a_task_at_an_address_without_a_tunnel_gets_no_traffic(shop, host):
    shop.add("web", on="h3", ports=(Port(name="http"),))
    shop.report("web", TaskState.RUNNING, host=host, ports={"http": 20001})
    assert list_backends(shop, "web") == ()
    set_state(shop, "off")
    assert len(list_backends(shop, "web")) == 1


def test_the_ports_of_a_stopped_coordinator_are_kept_and_tasks_must_not_use_them(shop):
    set_state(shop, "testing", coordinator_ports={"h1/etcd": 3000, "removed/api": 8080})
    shop.report("redis", TaskState.RUNNING, ports={"tcp": 3000})
    setting = plan_progress(shop.view, {"h1"}, 8070, is_overdue=False)
    assert (setting.state, setting.coordinator_ports) == ("off", {"enrol": 8070, "h1/etcd": 3000})
    assert "host port 3000 bypasses the encryption" in setting.error


@pytest.mark.parametrize("state", ["on", "off"])
def test_protect_reports_plain_text_between_public_addresses(shop, state):
    set_state(shop, state)
    gaps = summarize_protection(shop.view, "shop", (), 3, shop.now_ms).unprotected
    assert any("--encryption on" in gap for gap in gaps) == (state == "off")


def test_protect_names_a_node_that_has_not_finished_the_switch(shop):
    shop.update_node("h3", network=NodeNetwork(tunnel=NodeTunnel(stage=SENDING)))
    gaps = summarize_protection(shop.view, "shop", (), 3, shop.now_ms).unprotected
    assert "encryption is on, but these nodes do not enforce it: h3; check their agents" in gaps


def test_a_node_waits_for_online_nodes_only_until_the_timeout():
    other = MappedNode(id="b", host="10.0.0.2", tunnel=NodeTunnel(stage=ENFORCING))
    assert plan_stage(ServiceMap(nodes=(other,)), "a", SENDING, is_overdue=False) == SENDING
    assert plan_stage(ServiceMap(nodes=(other,)), "a", SENDING, is_overdue=True) < SENDING
    assert plan_stage(ServiceMap(nodes=(replace(other, offline=True),)), "a", SENDING, is_overdue=False) < SENDING


def test_a_successor_wins_its_address_and_an_invalid_report_only_blocks_its_node():
    key, invalid = "A" * 43 + "=", to_mapped(NodeTunnel(public_key="x\n[Peer]", control_ports=(0, 70000), mtu=-1))
    nodes = (
        MappedNode(id="b", host="10.0.0.2", offline=True),
        MappedNode(id="c", host="10.0.0.2", tunnel=NodeTunnel(public_key=key)),
        MappedNode(id="d", host="10.0.0.4", tunnel=invalid),
    )
    plan = plan_tunnel(ServiceMap(nodes=nodes), MappedNode(id="a", host="10.0.0.1"), ENFORCING)
    assert [(peer.id, peer.public_key, peer.control_ports) for peer in plan.peers] == [("c", key, ()), ("d", "", ())]


def test_the_ports_of_sshd_are_detected(tmp_path):
    (tmp_path / "sshd_config.d").mkdir()
    (tmp_path / "sshd_config").write_bytes(b"#Port 1\r\n port=2222\r\nListenAddress fe80::1\r\n# \xff")
    (tmp_path / "sshd_config.d/a.conf").write_text("ListenAddress 10.0.0.1:2200")
    assert list_ssh_ports(tmp_path) == {22, 2200, 2222}
