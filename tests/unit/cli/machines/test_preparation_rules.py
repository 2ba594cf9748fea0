"""The packages, firewall rules, ranges and timing profile that are selected for a host."""

import socket
import subprocess
import sys
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from cloudless.agent.config import AgentLimits
from cloudless.cli.machines.preparation import firewall, probe
from cloudless.cli.machines.preparation.addresses import CONTAINER_RANGES, SERVICE_RANGES
from cloudless.cli.machines.preparation.connectivity import select_profile
from cloudless.cli.machines.preparation.packages import PackagePlan, plan_packages
from cloudless.cli.machines.preparation.ports import list_ports
from cloudless.cli.machines.preparation.survey import Survey, run_probe
from cloudless.cli.machines.remote_host import Machine
from cloudless.cli.machines.ssh import CommandResult
from cloudless.core.model import NetworkRecord
from cloudless.core.network.port_ranges import TASK_PORTS
from cloudless.errors import StartupError
from cloudless.settings import AgentSettings

PORTS = list_ports({"agent": {}}, free_ports=True)
TOOLS = ("apt-get", "nft", "ip", "wg", "mkfs.btrfs")


def plan_ufw(*rules, peer="10.0.0.2"):
    lines = ["-A ufw-before-input -j ufw-user-input", *(f"-A ufw-user-input {rule}" for rule in rules)]
    return firewall.plan_firewall({"iptables": "\n".join(lines)}, PORTS, PORTS.public, [peer])


def test_the_defaults_match_those_of_the_services():
    assert SERVICE_RANGES[0] == NetworkRecord().service_range
    assert CONTAINER_RANGES[0] == AgentSettings(node_id="a").container_range
    assert (TASK_PORTS[0], TASK_PORTS[-1]) == (AgentLimits().port_lowest, AgentLimits().port_highest)


@pytest.mark.parametrize("peer", ["10.0.0.2", "2001:db8::2"])
def test_internal_ports_are_opened_only_to_the_peer(peer):
    assert plan_ufw("-p tcp --dport 22 -j ACCEPT", "-i wg0 -j ACCEPT", peer=peer).commands == (
        "ufw allow 80/tcp",
        "ufw allow 443/tcp",
        f"ufw allow from {peer} to any port 8090,20000:32000 proto tcp comment 'cloudless'",
        f"ufw allow from {peer} to any port 20000:32000 proto udp comment 'cloudless'",
    )


def test_existing_rules_are_neither_widened_nor_repeated():
    assert not plan_ufw("-s 192.0.2.0/24 -p tcp --dports 80,443 -j ACCEPT", "-s 10.0.0.0/24 -j ACCEPT").commands


def test_a_peer_is_allowed_before_a_denial():
    assert plan_ufw("-s 10.0.0.0/8 -j DROP").commands[-1].startswith("ufw prepend allow from 10.0.0.2 ")


def test_a_temporary_rule_of_firewalld_becomes_permanent_without_a_reload():
    observed = {
        "iptables": "",
        "default_zone": "public",
        "zones": "public (active)\n  interfaces: eth0\n  services: http https\n",
        "permanent_zones": "public\n  services: http\n",
    }
    command = "firewall-cmd --zone=public --add-port=443/tcp"
    assert firewall.plan_firewall(observed, PORTS, PORTS.public, []).commands == (f"{command} --permanent", command)


def test_only_the_marked_rules_of_a_peer_are_removed(monkeypatch):
    rules = [*plan_ufw().commands, *plan_ufw(peer="10.0.0.22").commands]
    rules.append("ufw allow from 10.0.0.2 to any port 22 proto tcp")
    monkeypatch.setattr(firewall, "run_probe", lambda *_: {"ufw": "\n".join(rules), "zones": ""})
    monkeypatch.setattr(firewall, "change_firewall", change := Mock())
    firewall.remove_peer_rules(None, "10.0.0.2")
    assert change.call_args.args[1] == [
        "ufw delete allow from 10.0.0.2 to any port 8090,20000:32000 proto tcp",
        "ufw delete allow from 10.0.0.2 to any port 20000:32000 proto udp",
    ]


@pytest.mark.parametrize(
    ("survey", "settings", "names", "starts_docker"),
    [
        (
            Survey(programs=TOOLS, has_apparmor=True, codename="bookworm"),
            {},
            ("docker.io", "ca-certificates", "apparmor"),
            True,
        ),
        (Survey(programs=(*TOOLS, "dockerd"), docker_unit=("active", "enabled")), {}, (), False),
        (Survey(programs=(*TOOLS, "dockerd"), docker_unit=("active", "disabled")), {}, (), True),
        (Survey(programs=TOOLS, has_docker_snap=True), {}, (), False),
        (Survey(programs=TOOLS), {"CLOUDLESS_DOCKER_HOST": "unix:///run/other.sock"}, (), False),
        (Survey(programs=TOOLS[:4], has_btrfs=False), {"CLOUDLESS_DOCKER_ENABLED": "false"}, (), False),
    ],
)
def test_docker_is_installed_only_if_it_is_missing_and_wanted(survey, settings, names, starts_docker):
    assert plan_packages(survey, settings) == PackagePlan("apt-get", names, starts_docker)


def test_a_distribution_without_docker_is_rejected():
    with pytest.raises(StartupError, match="no package for rocky"):
        plan_packages(Survey(programs=["dnf"], distribution="rocky"), {})


@pytest.mark.parametrize(
    ("round_trip_ms", "fsync_ms", "profile"),
    [(0.2, 1, "default"), (30, 1, "wan"), (90, 1, "slow-disk"), (0.2, 40, "slow-disk")],
)
def test_the_profile_follows_the_latency(round_trip_ms, fsync_ms, profile):
    assert select_profile(round_trip_ms, fsync_ms) == profile


def test_the_probe_runs_as_a_script_and_reaches_a_port_without_a_listener():
    def run(command, stdin):
        output = subprocess.check_output(["sh", "-c", f"printf Welcome; {command}"], input=stdin)
        return CommandResult(0, output.decode(), "")

    host = SimpleNamespace(python=SimpleNamespace(path=sys.executable), needs_sudo=False)
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        [time_ms] = run_probe(Machine(Mock(run=run), host), probe.measure_round_trips, [closed.getsockname()])
    assert time_ms is not None
