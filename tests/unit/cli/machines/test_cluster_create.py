"""`cluster create` and `node add --prepare` with simulated servers. Host hN has the address 10.0.0.N."""

import json
import shlex
import threading
from collections import defaultdict
from contextlib import nullcontext
from unittest.mock import Mock

import pytest
from click.testing import CliRunner

from cloudless import __version__
from cloudless.cli.machines import encryption, provisioner, recovery_source, replacement
from cloudless.cli.machines.cluster_hosts import ClusterHost
from cloudless.cli.machines.install_bundle import Bundle
from cloudless.cli.machines.membership import Membership
from cloudless.cli.machines.preparation import connectivity, execution, existing_cluster, probe, workflow
from cloudless.cli.machines.remote_host import Machine
from cloudless.cli.machines.ssh import CommandResult, Ssh
from cloudless.cli.main import cli
from cloudless.cli.options import confirmation
from cloudless.errors import BackupError, Conflict, StartupError, WaitTimeout
from cloudless.offline.target_restore import DownloadedState
from cloudless.rpc.v1.cluster_pb2 import Member
from cloudless.rpc.v1.network_pb2 import GetNetworkResponse
from cloudless.rpc.v1.node_pb2 import Node
from tests.waiting import DEADLINE_S


class Servers:
    """Servers with ufw and without Docker. `changes` holds the commands that changed each of them."""

    def __init__(self):
        self.facts, self.surveys, self.changes = defaultdict(dict), defaultdict(dict), defaultdict(str)
        self.blocked, self.round_trip_ms, self.installation, self.members = set(), 1, None, {}
        self.resets, self.cluster_ids = False, {}
        self.iptables = "-A ufw-before-input -j ufw-user-input"

    def run(self, name, command):
        words, output = shlex.split(command), ""
        if command == "sh -s":
            facts = {"system": "Linux", "name": name, "root": "sudo", "python": "3.12 glibc python3", "systemd": "yes"}
            output = "".join(f"cloudless-host:{key}={value}\n" for key, value in (facts | self.facts[name]).items())
        elif "python3" in words:
            output = probe.RESULT_MARK + json.dumps(self.probe(name, words[-2], *json.loads(words[-1])))
        elif "node list" in command or "cluster members" in command:
            if name != next(iter(self.members), None):
                return CommandResult(1, "", "error: root is not signed in")
            kind = "node" if "node" in words else "member"
            output = "".join(f"{kind}/{host.name}\n" for host in self.members.values() if getattr(host, kind))
        elif words[0] == "sudo":
            self.changes[name] += command
        return CommandResult(0, output, "")

    def probe(self, name, function, argument=None, listening=()):
        if function == "measure_round_trips":
            return [None if self.resets and at in listening else self.measure([at])[0] for at in argument]
        return {
            "observe_host": {"programs": ["apt-get"], "settings": {}, **self.surveys[name]},
            "observe_firewall": {"iptables": self.iptables, "zones": ""},
            "find_route": [f"10.0.0.{name[1:]}", argument],
            "measure_fsync": 1,
        }[function]

    def measure(self, endpoints):
        return [None if port in self.blocked else self.round_trip_ms for _, port in endpoints]

    def add_member(self, name, *, coordinator=False, version=__version__):
        address = f"10.0.0.{name[1:]}"
        node = Node(id=name, phase="READY", info={"address": f"{address}:8090", "version": version})
        member = Member(name=name, peer_urls=[f"https://{address}:7383"]) if coordinator else None
        self.members[name] = ClusterHost(name=name, address=address, node=node, member=member)
        self.facts[name] = self.members[name].ids

    def query_membership(self, options):
        nodes = {name: host.node for name, host in self.members.items()}
        members = {name: host.member for name, host in self.members.items() if host.member}
        return Membership(options, ("10.0.0.1:7380",), (), nodes, members, {}, ())

    def connect(self, host):
        machine = Machine(Ssh(host.name, (), None))
        machine.inspect(host.name, ())
        return machine

    def install(self, installation):
        installation._announce_joining_nodes()
        self.installation = installation

    def list_new_coordinators(self):
        return sorted(name for name, request in self.installation.host_requests.items() if request.role != "agent")


@pytest.fixture
def servers(tmp_path, monkeypatch):
    servers = Servers()
    cluster = Mock(hosts=servers.members, connect=servers.connect)
    monkeypatch.setenv("CLOUDLESS_CONFIG", str(tmp_path))
    monkeypatch.setattr("shutil.which", lambda name: f"/bin/{name}")
    monkeypatch.setattr(Ssh, "run", lambda ssh, command, *_, **__: servers.run(ssh.target, command))
    monkeypatch.setattr(existing_cluster, "read_cluster_id", lambda host, _: servers.cluster_ids.get(host.id, "ours"))
    monkeypatch.setattr(Ssh, "close", lambda ssh: None)
    monkeypatch.setattr(connectivity, "find_ssh_host", lambda machine: "")
    monkeypatch.setattr(probe, "find_route", Mock(__name__="find_route", return_value=[]))
    monkeypatch.setattr(probe, "_measure_round_trip", lambda at, _: servers.measure([at])[0])
    monkeypatch.setattr(provisioner.Provisioner, "install_hosts", lambda self: servers.install(self))
    monkeypatch.setattr(provisioner, "build_bundle", lambda with_etcd: Bundle(b"", "build"))
    monkeypatch.setattr(provisioner, "upload_bundle", Mock())
    monkeypatch.setattr(provisioner, "query_membership", servers.query_membership)
    monkeypatch.setattr(workflow, "query_membership", servers.query_membership)
    monkeypatch.setattr(workflow, "open_cluster_hosts", lambda *_: nullcontext(cluster))
    monkeypatch.setattr(workflow.Preparation, "_get_service_range", lambda self: "10.218.0.0/16")
    monkeypatch.setattr(workflow.Preparation, "_wait_for_voters", lambda self: None)
    servers.network = GetNetworkResponse()
    monkeypatch.setattr(encryption, "get_network", lambda client: servers.network)
    monkeypatch.setattr(encryption, "configure_network", Mock())
    monkeypatch.setattr(encryption, "wait_for_encryption", Mock())
    return servers


def run(command, stdin=None, *, fails=False):
    result = CliRunner().invoke(cli, command.split(), input=stdin, catch_exceptions=False)
    assert bool(result.exit_code) == fails, result.output
    return result


@pytest.mark.parametrize(("hosts", "coordinators"), [("h1", "h1"), ("h1 h2", "h1"), ("h1 h2 h3 h4", "h1 h2 h3")])
def test_a_new_cluster_has_one_or_three_coordinators(servers, hosts, coordinators):
    servers.round_trip_ms = 30
    run(f"cluster create -y {hosts}")
    first = servers.installation.host_requests["h1"]
    assert servers.list_new_coordinators() == coordinators.split()
    assert (first.address, first.free_ports, first.settings) == ("10.0.0.1", True, ("PROFILE=wan",))
    assert all("docker.io" in servers.changes[name] for name in hosts.split())


@pytest.mark.parametrize(("error", "build"), [(None, "build"), (StartupError("the disk is full"), "")])
def test_cloudless_is_uploaded_while_the_packages_are_installed(servers, monkeypatch, error, build):
    both_started = threading.Barrier(2, timeout=DEADLINE_S)

    def upload(machine, bundle):
        both_started.wait()
        if error:
            raise error

    monkeypatch.setattr(execution, "install_packages", lambda machine, plan: both_started.wait())
    monkeypatch.setattr(provisioner, "upload_bundle", upload)
    run("cluster create -y h1")
    assert [(machine.host.build, machine.error) for machine in servers.installation.machines] == [(build, None)]


def test_nothing_is_uploaded_early_to_a_blocked_host_or_a_member(servers):
    servers.blocked.add(7380)
    run("cluster create -y h1", fails=True)
    servers.blocked.clear()
    servers.add_member("h1", coordinator=True)
    run("cluster create -y h1 h2")
    assert [call.args[0].id for call in provisioner.upload_bundle.call_args_list] == ["h2"]


def test_hosts_with_one_host_name_get_their_own_names_in_the_plan(servers):
    for name in ("h1", "h2"):
        servers.facts[name] = {"name": "ubuntu", "instance": name}
    plan = json.loads(run("cluster create --dry-run -o json h1 h2").stdout)
    assert [host["name"] for host in plan["hosts"]] == ["h1", "h2"]


def list_switches():
    return [call.args[1].encryption for call in encryption.configure_network.call_args_list]


def test_a_single_server_does_not_need_wireguard(servers):
    encryption.wait_for_encryption.side_effect = Conflict("wg is missing")
    assert "note: wg is missing" in run("cluster create -y h1").stderr
    run("cluster create -y h1 --encryption on", fails=True)


def test_a_wireguard_package_that_cannot_be_installed_is_reported_once(servers, monkeypatch):
    def run_on_host(ssh, command, *_, **__):
        is_script = "cloudless-skipped:" in command
        return CommandResult(0, "cloudless-skipped:wireguard-tools", "") if is_script else servers.run("h1", command)

    monkeypatch.setattr(Ssh, "run", run_on_host)
    monkeypatch.setattr(Ssh, "follow", follow := Mock(return_value=0))
    encryption.wait_for_encryption.side_effect = Conflict("wg is missing")
    output = run("cluster create -y h1").stderr
    assert "several nodes needs wireguard-tools" in output
    assert "wg is missing" not in output
    provisioner.install(servers.installation.machines[0], "agent", [])
    assert follow.call_args.args[0].endswith(" install --skip-package=wireguard-tools")


@pytest.mark.parametrize(("option", "state"), [("", "on"), ("--encryption off", "off")])
@pytest.mark.parametrize("error", [Conflict, WaitTimeout])
def test_a_new_cluster_fails_without_encryption_and_the_command_can_be_repeated(servers, error, option, state):
    encryption.wait_for_encryption.side_effect = [error("allow UDP port 31900"), None]
    output = run("cluster create -y h1 h2", fails=True).stderr
    assert all(text in output for text in ("allow UDP port 31900", "same command again", "--encryption off"))
    servers.add_member("h1", coordinator=True)
    servers.add_member("h2")
    servers.network = GetNetworkResponse(settings={"encryption": {"state": "off", "error": "blocked"}})
    run(f"cluster create -y h1 h2 {option}")
    assert list_switches() == ["on", state]


@pytest.mark.parametrize("command", ["cluster create -y h1 h2", "node add --prepare -y h2", "node add h2"])
def test_encryption_stays_off_if_an_admin_has_turned_it_off(servers, command):
    servers.add_member("h1", coordinator=True)
    servers.network.settings.encryption.state = "off"
    run(command)
    assert list_switches() == []


@pytest.mark.parametrize(
    "command", ["node add --prepare -y h2", "node add h2", "node add --coordinator --with-agent h2"]
)
def test_a_second_node_joins_only_after_encryption_is_on(servers, command):
    servers.add_member("h1", coordinator=True)
    encryption.wait_for_encryption.side_effect = [Conflict("wg is missing"), None, None]
    assert "--encryption off" in run(command, fails=True).stderr
    assert servers.installation is None
    run(command)
    run(f"{command} --encryption off")
    assert list_switches() == ["on", "on", "off"]


@pytest.mark.parametrize("command", ["node add --prepare -y h2", "node add h2"])
def test_a_known_encryption_failure_is_tested_again_before_anything_is_installed(servers, monkeypatch, command):
    servers.add_member("h1", coordinator=True)
    servers.network = GetNetworkResponse(settings={"encryption": {"state": "off", "error": "wg is missing"}})
    monkeypatch.setattr(provisioner.Provisioner, "install_hosts", install := Mock())
    encryption.wait_for_encryption.side_effect = [Conflict("wg is missing"), None]
    assert "wg is missing" in run(command, fails=True).stderr
    assert (servers.changes, install.call_count, provisioner.upload_bundle.call_count) == ({}, 0, 0)
    run(command)
    assert (list_switches(), install.call_count) == (["on", "on"], 1)


@pytest.mark.parametrize(("members", "added"), [("h1", "h1"), ("h1 h2", "h1 h2"), ("h1 h2", "h3")])
def test_an_upgrade_or_a_third_node_does_not_change_the_encryption(servers, members, added):
    for name in members.split():
        servers.add_member(name, coordinator=name == "h1", version="0.14.0")
    servers.network = GetNetworkResponse(settings={"encryption": {"state": "off", "error": "blocked"}})
    run(f"node add {added}")
    assert list_switches() == []


def test_adding_a_host_fails_if_its_tunnel_does_not_work(servers):
    servers.add_member("h1", coordinator=True)
    servers.network.settings.encryption.state = "on"
    encryption.wait_for_encryption.side_effect = Conflict("the port is blocked")
    assert "the port is blocked" in run("node add --prepare -y h2", fails=True).stderr


def test_nothing_changes_without_consent(servers, monkeypatch):
    assert "--yes" in run("cluster create h1", fails=True).stderr
    assert "ufw allow 7380/tcp" in json.loads(run("cluster create h1 --dry-run -o json").stdout)["hosts"][0]["commands"]
    monkeypatch.setattr(confirmation, "is_interactive", lambda: True)
    run("cluster create h1", "n\n", fails=True)
    assert (servers.changes, servers.installation) == ({}, None)


@pytest.mark.parametrize(
    ("facts", "survey"),
    [({"system": "Darwin"}, {}), ({"name": "h1"}, {}), ({"agent": "h3"}, {}), ({}, {"listening_ports": [7383]})],
)
def test_nothing_changes_if_one_host_is_unsuitable(servers, facts, survey):
    servers.facts["h3"], servers.surveys["h3"] = facts, survey
    assert "no host was changed" in run("cluster create -y h1 h2 h3", fails=True).stderr
    assert (servers.changes, servers.installation) == ({}, None)


def test_a_repeated_command_must_list_all_hosts(servers):
    servers.add_member("h1", coordinator=True)
    servers.add_member("h2")
    assert "already belongs to a cluster with h2" in run("cluster create -y h1 h3", fails=True).stderr
    assert not servers.changes
    run("cluster create -y h1 h2")


@pytest.mark.parametrize("hosts", ["h2", "h2 h3", "h3 h1", "h2 h4", "h4 h2"])
def test_a_part_of_a_cluster_is_rejected_in_any_order(servers, hosts):
    for name in ("h1", "h2", "h3"):
        servers.add_member(name, coordinator=True)
    assert "already belong to a cluster" in run(f"cluster create -y {hosts}", fails=True).stderr
    assert (servers.changes, servers.installation) == ({}, None)


@pytest.mark.parametrize(("name", "fails"), [("h2", True), ("8e9e05c52164694d", False)])
def test_a_coordinator_without_an_agent_must_be_listed_unless_it_has_not_started(servers, name, fails):
    servers.add_member("h1", coordinator=True)
    servers.members[name] = Mock(node=None)
    servers.members[name].name = name
    assert ("belongs to a cluster with h2" in run("cluster create -y h1 h3", fails=fails).stderr) == fails
    assert bool(servers.changes) != fails


@pytest.mark.parametrize(("cluster_id", "fails"), [("theirs", True), ("ours", False), ("", False)])
def test_a_host_of_a_different_cluster_is_rejected_despite_its_name(servers, cluster_id, fails):
    servers.add_member("h1", coordinator=True)
    servers.add_member("h2")
    servers.cluster_ids["h2"] = cluster_id
    assert ("different clusters" in run("cluster create -y h1 h2", fails=fails).stderr) == fails
    assert bool(servers.changes) != fails


def test_an_interrupted_bootstrap_continues(servers):
    servers.facts["h1"] = {"coordinator": "h1"}
    servers.surveys["h1"] = {"settings": {"coordinator": "CLOUDLESS_BOOTSTRAP=true"}}
    run("cluster create -y h1 h2 h3")
    assert servers.list_new_coordinators() == ["h1", "h2", "h3"]


def test_a_restore_is_checked_first_and_described_in_the_plan(servers, monkeypatch, tmp_path):
    (tmp_path / "key").write_text("recovery-key")
    monkeypatch.setattr(recovery_source, "find_restic", Mock())
    monkeypatch.setattr(recovery_source, "fetch_state", fetch := Mock())
    times = {"shop/db": 500, "shop/cache": 0}
    fetch.return_value = DownloadedState(tmp_path, Mock(created_at_ms=1000), "offsite", False, times)
    command = f"cluster create h1 --key-file {tmp_path}/key --restore {tmp_path}"
    assert f"from {tmp_path}:\n  restore the cluster state saved at" in run(f"{command} --dry-run").stdout
    assert "check the target and the key on the first host" in run(f"{command}/remote --dry-run").stdout
    document = json.loads(run(f"{command} --drill --dry-run -o json").stdout)
    assert document["restore"] == {"target": str(tmp_path), "savedAtMs": 1000, "volumeTimesMs": times, "drill": True}
    plan = run(f"{command} --dry-run").stdout
    assert "shop/db: backup of 1970" in plan
    assert "shop/cache: no backup" in plan
    assert "ignore the backups after 1970-01-02" in run(f"{command} --at 1970-01-02 --dry-run").stdout
    assert fetch.call_args.args[0].at_ms == 2 * 86_400_000 - 1
    fetch.side_effect = BackupError("wrong key")
    assert "wrong key" in run(f"{command} -y", fails=True).stderr
    assert (servers.changes, servers.installation) == ({}, None)


@pytest.mark.parametrize("command", ["cluster create", "node add --new-cluster"])
@pytest.mark.parametrize("options", ["--drill", "--restore /backups", "--key-file key", "--at 2d"])
def test_incomplete_restore_options_are_rejected(servers, monkeypatch, command, options):
    monkeypatch.setattr(confirmation, "is_interactive", lambda: False)
    assert "--restore" in run(f"{command} h1 {options}", fails=True).stderr


def test_a_reset_from_a_listening_port_is_reported(servers):
    servers.add_member("h1", coordinator=True)
    servers.surveys["h1"], servers.resets = {"wildcard_ports": [22, 7380]}, True
    assert "h2 cannot reach h1 (10.0.0.1) on TCP 7380\n" in run("node add --prepare -y h2", fails=True).stderr


def test_another_firewall_leads_to_one_list_of_all_rules(servers):
    servers.blocked = {7383}
    output = run("cluster create -y h1 h2 h3", fails=True).stderr
    assert "h1 cannot reach h2 (10.0.0.2) on TCP 7383" in output
    assert "on h1, h2, h3: TCP 80, 443 from anywhere" in output
    assert "docker.io" not in servers.changes["h1"]


def test_a_host_behind_nat_is_reached_at_its_ssh_address(servers, monkeypatch):
    monkeypatch.setattr(connectivity, "find_ssh_host", lambda machine: "192.0.2.1")
    run("cluster create -y h1")
    assert servers.installation.client_addresses == {"h1": "192.0.2.1:7380"}


def test_the_plan_proposes_a_public_address_only_for_new_hosts(servers, ssh_addresses):
    ssh_addresses.update(h1=["11.0.0.1"], h2=["11.0.0.2"])
    assert "use 11.0.0.1 as the public address" in run("cluster create --dry-run h1").stdout
    servers.add_member("h1", coordinator=True)
    hosts = json.loads(run("node add --dry-run -o json h1 h2").stdout)["hosts"]
    assert [host["publicAddress"] for host in hosts] == ["", "11.0.0.2"]


@pytest.mark.parametrize("rule", ["-A INPUT -j REJECT --reject-with icmp-host-prohibited", "-P INPUT DROP"])
def test_a_blocking_iptables_rule_is_named_with_the_rules_that_open_the_ports(servers, rule):
    servers.iptables = f"-A INPUT -s 192.0.2.9/32 -j DROP\n{rule}\n"
    assert "iptables" not in run("cluster create -y h1 h2 h3").stderr
    servers.blocked = {7383}
    output = run("cluster create -y h1 h2 h3", fails=True).stderr
    assert f"On h1, the iptables rule `{rule}` blocks" in output
    assert "rules.v4:\n    -A INPUT -p tcp -m multiport --dports 80,443,7380,8070 -j ACCEPT\n" in output
    assert "iptables -I INPUT -s 10.0.0.2,10.0.0.3 -p udp --dport" in output


def test_the_ranges_avoid_the_route_of_a_vpn(servers):
    servers.surveys["h2"] = {"routes": [("10.0.0.0/8", "wg0"), ("128.0.0.0/1", "tun0")]}
    run("cluster create -y h1 h2")
    assert servers.installation.service_range == "172.29.0.0/16"
    assert servers.installation.host_requests["h2"].settings == ("CONTAINER_RANGE=172.28.0.0/16",)


@pytest.mark.parametrize(("added", "coordinators"), [("h2", []), ("h2 h3", ["h2", "h3"]), ("h2 h3 --agent-only", [])])
def test_growth_changes_only_the_firewall_of_the_first_server(servers, added, coordinators):
    servers.add_member("h1", coordinator=True)
    run(f"node add --prepare -y {added}")
    assert servers.list_new_coordinators() == coordinators
    assert "h1" not in servers.installation.host_requests
    assert "allow from 10.0.0.2" in servers.changes["h1"]
    assert "443" not in servers.changes["h1"]


@pytest.mark.parametrize(("version", "coordinators"), [(__version__, ["h2", "h3"]), ("0.11.0", [])])
def test_the_third_host_promotes_the_second_unless_that_would_upgrade_it(servers, version, coordinators):
    servers.add_member("h1", coordinator=True)
    servers.add_member("h2", version=version)
    run("node add --prepare -y h3")
    assert servers.list_new_coordinators() == coordinators


@pytest.mark.parametrize(("answer", "prepares"), [(None, False), ("n\n", False), ("y\n", True)])
def test_node_add_prepares_only_if_the_offer_is_accepted(servers, monkeypatch, answer, prepares):
    monkeypatch.setattr(confirmation, "is_interactive", lambda: answer is not None)
    servers.add_member("h1", coordinator=True)
    run("node add h2 h3", answer)
    assert bool(servers.changes) == bool(servers.list_new_coordinators()) == prepares


@pytest.mark.parametrize(("new", "closed"), [("h3", []), ("h2", ["h1", "h2"])])
def test_a_replacement_is_prepared_and_an_unused_address_is_closed(servers, monkeypatch, new, closed):
    servers.add_member("h1", coordinator=True)
    servers.add_member("h3", coordinator=True)
    del servers.facts["h3"]
    roles = ("coordinator", "agent")
    plan = replacement.ReplacementPlan(old_name="h3", new_name=new, roles=roles, node=None, member=None, volumes=())
    monkeypatch.setattr(workflow.Options, "client", lambda options: nullcontext())
    monkeypatch.setattr(workflow, "remove_peer_rules", remove := Mock())
    monkeypatch.setattr(replacement, "query_membership", servers.query_membership)
    for step in ("_plan", "_check_new_host", "_replace"):
        monkeypatch.setattr(replacement.HostReplacement, step, lambda *_: plan)
    run(f"node add --replace --old-name h3 --dry-run {new}")
    assert not servers.changes
    run(f"node add --replace --old-name h3 --prepare -y {new}")
    assert "docker.io" in servers.changes[new]
    assert f"allow from 10.0.0.{new[1]}" in servers.changes["h1"]
    assert sorted((call.args[0].id, call.args[1]) for call in remove.mock_calls) == [(n, "10.0.0.3") for n in closed]


@pytest.mark.parametrize(("value", "expected"), [("debian", "debian"), ('"rhel"', "rhel"), ("", "")])
def test_the_distribution_is_read_from_one_line(monkeypatch, value, expected):
    monkeypatch.setattr(probe, "_read", lambda path: f"ID={value}\nNAME=Linux\n" if "os-release" in path else "")
    monkeypatch.setattr(probe, "_run", lambda *_: "")
    assert probe.observe_host([])["distribution"] == expected


@pytest.mark.parametrize("command", ["cluster create", "node add --new-cluster"])
def test_a_restore_prompts_for_the_key(servers, monkeypatch, tmp_path, command):
    monkeypatch.setattr(confirmation, "is_interactive", lambda: True)
    monkeypatch.setattr(recovery_source, "find_restic", Mock())
    monkeypatch.setattr(recovery_source, "fetch_state", fetch := Mock(side_effect=BackupError("wrong key")))
    result = CliRunner().invoke(cli, f"{command} h1 --restore {tmp_path}", input="two words\nsecret-key\n")
    assert fetch.call_args.args[0].recovery_key == "secret-key"
    assert "secret-key" not in result.output


def test_each_warning_of_a_host_is_printed_once(capsys):
    machine = Machine(Mock(target="h1"))
    for line in ["warning: clock", "started"] * 2:
        machine.report(line)
    assert capsys.readouterr().err == "h1: warning: clock\nh1: started\nh1: started\n"
