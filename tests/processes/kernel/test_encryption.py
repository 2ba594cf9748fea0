"""Encryption between two nodes with strict `rp_filter`. The kernel's WireGuard is used if it exists."""

import shutil
import socket
from contextlib import suppress
from dataclasses import replace
from types import SimpleNamespace

import pytest

from cloudless.adapters.nftables.wireguard import tunnel_files
from cloudless.adapters.nftables.wireguard.interface import find_userspace_program, has_kernel_support
from cloudless.agent.network.encryption import tunnel
from cloudless.cli.machines.preparation.firewall import plan_firewall
from cloudless.cli.machines.preparation.ports import list_ports
from cloudless.coordinator.monitoring.problems.proxy_port_check import can_connect
from cloudless.core.network.service_map import ProxySecrets
from cloudless.errors import ExecutorUnavailable
from tests.processes.kernel.lan import WEB, eventually, talk, web
from tests.processes.kernel.tunnels import Capture, Tunnels, transfer
from tests.waiting import DEADLINE_S

pytestmark = pytest.mark.slow
MARKER = b"SELECT password FROM users;"
CONTROL_PORTS = (22, 3000, 7380, 8090, 31950)
DELETE_RULES = "for p in $(seq 21 26); do while ip rule delete priority $p 2>/dev/null; do :; done; done"
FAULTS = {
    "interface": "ip link delete {}",
    "link": "ip link set {} down",
    "rules": DELETE_RULES,
    "routes": "ip route flush table 31900",
    "firewall": "nft delete table inet cloudless_tunnel",
}


@pytest.fixture
def tunnels(lan, monkeypatch):
    if not (shutil.which("wg") and (find_userspace_program() or has_kernel_support())):
        pytest.skip("needs WireGuard (Debian: apt-get install wireguard-tools wireguard-go)")
    monkeypatch.setattr(tunnel, "TICK_S", 0.05)
    return Tunnels(lan)


def connect(lan, tunnels, *clients):
    """Return both ends of a connection from each client to a service on node b."""
    tunnels.until(lambda: True)
    tunnels.services = (web(lan.b.prepare_task("db", 20001)),)
    tunnels.until(lambda: True)
    listener, pairs = lan.b.open(), []
    listener.bind(("", 20001))
    listener.listen()
    for client in clients:
        (near := client.open()).connect((WEB, 80))
        (far := lan.stack.enter_context(listener.accept()[0])).settimeout(DEADLINE_S)
        pairs.append((near, far))
    return pairs


def exchange(pairs, payload=MARKER * 10_000):
    for near, far in pairs:
        assert transfer(near, far, payload) == payload
        assert transfer(far, near, payload) == payload


def drop(node, match):
    chain = "add chain ip fault in { type filter hook input priority 0; }"
    node.run(f"nft 'add table ip fault; {chain}; add rule ip fault in {match} drop'")


@pytest.mark.parametrize("mtu", [1500, 1400])
def test_open_connections_carry_data_in_every_stage_of_a_switch(lan, container, tunnels, mtu):
    for node in tunnels.nodes:
        node.run(f"ip link set eth0 mtu {mtu}")
    pairs, capture = connect(lan, tunnels, lan.a, container), Capture(lan, MARKER)
    before = lan.a.run("ip rule; ip -4 route show table all; nft list tables")
    tunnels.after_update = lambda: exchange(pairs)
    tunnels.turn_on()
    assert capture.has_marker()
    for node in tunnels.nodes:
        node.run("ip neigh flush all")
    exchange(pairs)
    assert not capture.has_marker()
    tunnels.turn_off()
    assert capture.has_marker()
    assert lan.a.run("ip rule; ip -4 route show table all; nft list tables") == before
    assert not (lan.a.data_dir / "tunnel").exists()


@pytest.mark.parametrize("fault", FAULTS)
def test_a_removed_part_leaks_nothing_and_is_repaired(lan, container, tunnels, fault):
    tunnels.turn_on()
    pairs, capture = connect(lan, tunnels, lan.a, container), Capture(lan, MARKER)
    tunnels.stop(lan.a)
    exchange(pairs)
    lan.a.run(FAULTS[fault].format(lan.a.interface))
    for end in (end for pair in pairs for end in pair):
        end.send(MARKER)
    for client in (lan.a, container):
        for address in ((WEB, 80), (lan.b.address, 20001)):
            with suppress(OSError):
                client.open("udp").sendto(MARKER, address)
    for port in CONTROL_PORTS:
        for server, client in ((lan.a, lan.b), (lan.b, lan.a)):
            server.serve(port, "control")
            assert client.ask(server.address, port) == f"control {client.address}"
    tunnels.start(lan.a)
    assert {end.recv(100) for pair in pairs for end in pair} == {MARKER}
    lan.a.run(FAULTS[fault].format(lan.a.interface))
    exchange(pairs)
    eventually(lambda: "cloudless_tunnel" in lan.a.run("nft list tables"))
    assert not capture.has_marker()


def test_a_reply_from_a_container_port_that_equals_a_control_port_is_encrypted(lan, container, tunnels):
    container.serve(3000, MARKER.decode())
    lan.a.run(f"iptables -t nat -A PREROUTING -p tcp --dport 20002 -j DNAT --to {container.address}:3000")
    tunnels.turn_on()
    capture = Capture(lan, MARKER)
    assert lan.b.ask(lan.a.address, 20002).startswith(MARKER.decode())
    assert not capture.has_marker()


def test_a_reply_to_a_visitor_whose_port_equals_a_control_port_is_encrypted(lan, tunnels):
    tunnels.services = (web(lan.b.start_task("web", 20001), published=8000),)
    tunnels.turn_on()
    (visitor := lan.outsider.open()).bind(("", 31950))
    capture = Capture(lan, socket.inet_aton(lan.a.address) + (20001).to_bytes(2))
    visitor.connect((lan.a.address, 8000))
    assert talk(visitor) == f"web {lan.a.address}"
    assert not capture.has_marker()


def test_a_booted_node_ignores_an_older_map_unless_a_coordinator_sends_it(lan, tunnels):
    outdated = tunnels.build_map()
    tunnels.turn_on()
    lan.b.serve(5432, MARKER.decode())
    report, capture = tunnels.report(lan.a), Capture(lan, MARKER)
    tunnels.stop(lan.a)
    lan.a.run(";".join(FAULTS[name] for name in ("interface", "rules", "routes", "firewall")).format(lan.a.interface))
    tunnels.start(lan.a)
    lan.a.do(lan.a.tunnel.apply, outdated, ProxySecrets())
    assert replace(tunnels.report(lan.a), connected=("b",), faults={}) == report
    assert lan.a.ask(lan.b.address, 5432).startswith(MARKER.decode())
    assert not capture.has_marker()
    lan.a.do(lan.a.tunnel.on_map_received, lambda: outdated)
    eventually(lambda: tunnels.report(lan.a).stage == 0)


def test_a_node_with_a_damaged_plan_and_an_older_map_starts_no_task(lan, tunnels):
    outdated, task = tunnels.build_map(), SimpleNamespace(spec=SimpleNamespace(ports=()))
    tunnels.turn_on()
    key = tunnels.report(lan.a).public_key
    tunnels.stop(lan.a)
    (lan.a.data_dir / "tunnel/plan.json").write_text("{")
    tunnels.start(lan.a)
    lan.a.do(lan.a.tunnel.apply, outdated, ProxySecrets())
    with pytest.raises(ExecutorUnavailable, match="not encrypted"):
        lan.a.do(lan.a.tunnel.before_start, task, "request")
    tunnels.until(lambda: tunnels.report(lan.a).public_key == key)
    assert lan.a.do(lan.a.tunnel.before_start, task, "request") == "request"


def test_the_check_of_a_proxy_port_detects_a_firewall_outside_the_tunnel(lan, tunnels):
    lan.b.serve(443, "proxy")
    tunnels.turn_on()
    eventually(lambda: lan.a.do(can_connect, lan.b.address, 443))
    drop(lan.b, "iifname eth0 tcp dport 443")
    assert lan.a.ask(lan.b.address, 443) == f"proxy {lan.a.address}"
    assert not lan.a.do(can_connect, lan.b.address, 443)


def test_a_private_port_rejects_plain_text_from_a_node(lan, tunnels):
    lan.b.run("echo 0 | tee /proc/sys/net/ipv4/conf/*/rp_filter")
    tunnels.turn_on()
    lan.b.prepare_task("db", 20001)
    (server := lan.b.open("udp")).bind(("", 20001))
    tunnels.stop(lan.a)
    lan.a.run(f"{DELETE_RULES}; {FAULTS['firewall']}")
    lan.a.open("udp").sendto(b"plain", (lan.b.address, 20001))
    tunnels.start(lan.a)
    lan.a.open("udp").sendto(b"encrypted", (lan.b.address, 20001))
    assert server.recv(100) == b"encrypted"


def test_a_rotation_replaces_and_deletes_the_keys_and_keeps_connections(lan, tunnels):
    tunnels.turn_on()
    pairs, old = connect(lan, tunnels, lan.a), lan.a.run(f"wg show {lan.a.interface} private-key").strip()
    keys = lan.a.data_dir / "tunnel/keys.json"
    assert (old in keys.read_text(), keys.stat().st_mode & 0o777) == (True, 0o600)
    tunnels.set(key_generation=1)
    tunnels.until(lambda: old not in keys.read_text() and tunnels.are_connected())
    exchange(pairs)
    assert lan.b.run(f"wg show {lan.b.interface} peers").split() == [tunnels.report(lan.a).public_key]


def test_a_removed_node_loses_access_and_gets_no_plain_text_even_if_the_disk_is_full(lan, tunnels, monkeypatch):
    def fail(*_):
        raise OSError(28, "No space left on device")

    tunnels.turn_on()
    ((_, far),), capture = connect(lan, tunnels, lan.a), Capture(lan, MARKER)
    monkeypatch.setattr(tunnel_files, "write_durably", fail)
    tunnels.nodes = [lan.b]
    tunnels.until(lambda: "No space left" in tunnels.report(lan.b).error)
    far.send(MARKER)
    assert lan.b.run(f"wg show {lan.b.interface} peers") == ""
    assert lan.a.is_ignored(lan.b.address, 20001)
    assert not capture.has_marker()


@pytest.mark.parametrize(
    ("match", "cause"),
    [
        ("udp dport 31900", "allow UDP port 31900"),
        ("udp dport 31900 meta length gt 1400", "lower the MTU"),
        ("udp dport 31901", "allow UDP port 31901"),
    ],
)
def test_a_broken_tunnel_names_its_cause_and_can_be_turned_off(lan, tunnels, match, cause):
    lan.b.serve(5432, "db")
    tunnels.turn_on()
    (client := lan.a.open()).connect((lan.b.address, 5432))
    drop(lan.b, match)
    tunnels.until(lambda: any(cause in condition.message for condition in lan.b.tunnel.list_conditions()))
    tunnels.turn_off()
    assert (talk(client), lan.b.tunnel.list_conditions()) == (f"db {lan.a.address}", [])


def test_the_ufw_rules_of_a_prepared_host_admit_the_tunnel(lan, container, tunnels, ufw):
    ufw("ufw --force enable")
    observed = {"iptables": lan.a.run("iptables -S"), "zones": ""}
    ufw(";".join(plan_firewall(observed, list_ports({"agent": {}}, free_ports=True), (), [lan.b.address]).commands))
    for node in tunnels.nodes:
        node.run("ip link set eth0 mtu 1400")
    tunnels.turn_on()
    exchange(connect(lan, tunnels, lan.a, container))


def test_nodes_in_a_vpn_get_no_second_tunnel(lan, tunnels):
    for node in tunnels.nodes:
        node.run(f"ip -4 address flush eth0; ip tuntap add vpn0 mode tun; ip address add {node.address}/24 dev vpn0")
        node.run("ip link set vpn0 up")
    tunnels.turn_on()
    assert lan.a.interface not in lan.a.run("ip link")
    assert "dev vpn0" in lan.a.run(f"ip route get {lan.b.address} ipproto 6 dport 20001")


def test_a_second_address_of_a_node_stays_reachable(lan, tunnels):
    lan.b.run("echo 2 > /proc/sys/net/ipv4/conf/all/rp_filter; ip address add 192.0.2.50/32 dev eth0")
    lan.b.serve(443, "proxy")
    tunnels.turn_on()
    assert lan.a.ask("192.0.2.50", 443) == f"proxy {lan.a.address}"
