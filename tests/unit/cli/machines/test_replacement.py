"""`node add --replace`, and `node add` with the name of a dead host."""

import socket
import subprocess
import sys
from itertools import count
from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from cloudless.cli.machines import membership, remote_install
from cloudless.cli.machines.install_bundle import Bundle
from cloudless.cli.machines.remote_host import Machine
from cloudless.cli.machines.ssh import CommandResult, Ssh
from cloudless.cli.main import cli
from cloudless.cli.options import confirmation
from cloudless.cli.output.object_views import now_ms
from cloudless.client.transport.sync_client import Client
from cloudless.core.model.node_condition import SHUTTING_DOWN
from cloudless.rpc.v1.cluster_pb2 import Member
from cloudless.rpc.v1.volume_pb2 import PersistentVolume
from tests.unit.cli.machines.replacement_world import World
from tests.unit.cli.scripted_coordinator import FakeCoordinator


@pytest.fixture
def new_world(tmp_path, monkeypatch):
    coordinator, call = FakeCoordinator(), Client.call
    monkeypatch.setenv("CLOUDLESS_CONFIG", str(tmp_path))
    monkeypatch.setenv("CLOUDLESS_COORDINATORS", coordinator.address)
    monkeypatch.setattr("shutil.which", lambda name: f"/bin/{name}")
    monkeypatch.setattr(membership, "_is_loopback", lambda address: False)
    monkeypatch.setattr(remote_install, "make_bundle", lambda environ, etcd, restic: Bundle(b"", "build-1"))
    monkeypatch.setattr(remote_install, "find_restic", lambda report: None)
    monkeypatch.setattr(remote_install, "find", lambda search: type("Etcd", (), {"path": None}))
    monkeypatch.setattr(Ssh, "close", lambda ssh: None)

    def create():
        world = World(coordinator)
        monkeypatch.setattr(Ssh, "run", staticmethod(world.run))
        monkeypatch.setattr(Ssh, "follow", staticmethod(world.follow))
        monkeypatch.setattr(Client, "call", lambda *args, **kw: world.require_uninterrupted() or call(*args, **kw))
        return world

    yield create
    coordinator.stop()


@pytest.fixture
def world(new_world):
    return new_world()


def add(options, stdin=None, *, yes=True):
    return CliRunner().invoke(cli, ["node", "add", *options.split(), *["--yes"] * yes, "root@new"], input=stdin)


def assert_replaced(world, name):
    assert world.installed == {"coordinator": name, "agent": name}
    assert sorted(world.members) == sorted(world.nodes) == sorted([name, "h2", "h3"])
    assert {member.health for member in world.members.values()} == {"healthy"}
    assert [world.identities[role, name] for role in world.installed] == ["new", "new"]
    assert "old" not in [world.identities[role, "h1"] for role in world.installed]
    spec = world.nodes[name].spec
    assert (dict(spec.labels), world.taints_at_join, spec.cordoned) == ({"disk": "ssd"}, ["db"], False)
    assert world.arguments["agent"][-4:] == ["--set", "ZONE=a", "--set", "LABELS=rack=7"]
    assert (world.volumes[0].state, world.replacements, world.marker) == ("RELEASED", {}, "")


@pytest.mark.extended
@pytest.mark.parametrize("name", ["h1", "h4"])
def test_a_replacement_can_be_repeated_after_an_interruption_at_any_step(new_world, name):
    for steps in count(1):
        world = new_world()
        world.host_name, world.interrupt_after = name, steps
        result = add("--replace --old-name h1 --release-volumes")
        if result.exit_code == 0:
            break
        assert result.exit_code == 130, result.stderr
        world.interrupt_after = None
        repeated = add("--replace --old-name h1 --release-volumes")
        assert repeated.exit_code == 0, (world.changes, repeated.stderr)
        assert_replaced(world, name)
    assert_replaced(world, name)
    assert steps == len(world.changes) > 8
    assert world.changes[-2:] == ["release volume", "delete file"]
    assert result.stdout.endswith(f"node/{name} joined: host root@new has replaced h1\n")


@pytest.mark.parametrize(
    ("revive", "evidence"),
    [
        (lambda world: setattr(world.nodes["h1"], "phase", "DRAINED"), "the phase of its node is DRAINED"),
        (lambda world: setattr(world.members["h1"], "health", "ailing"), "the state of its coordinator is ailing"),
        (lambda world: setattr(world.members["h1"], "health", "silent"), "the state of its coordinator is silent"),
        (lambda world: world.open_ports.add("10.0.0.1:3000"), "its etcd member accepts connections at 10.0.0.1:3000"),
        (lambda world: world.open_ports.add("10.0.0.1:8090"), "its agent accepts connections at 10.0.0.1:8090"),
    ],
)
def test_a_host_with_any_sign_of_life_is_not_replaced(world, revive, evidence):
    revive(world)
    result = add("--replace --release-volumes")
    assert (result.exit_code, world.changes) == (5, [])
    assert f"cannot replace host h1 because it is still running: {evidence}" in result.stderr


@pytest.mark.parametrize("address", ["10.0.0.1:3000", "10.0.0.1:8090"])
def test_a_running_host_whose_services_are_stopped_is_replaced_only_with_force(world, address):
    world.port_states[address] = "refused"
    result = add("--replace --release-volumes --yes")
    assert (result.exit_code, world.changes) == (5, [])
    assert "a machine still responds at its address 10.0.0.1" in result.stderr
    assert add("--replace --release-volumes --force").exit_code == 0


def test_force_does_not_replace_a_host_whose_agent_is_running(world):
    world.open_ports.add("10.0.0.1:8090")
    assert (add("--replace --release-volumes --force").exit_code, world.changes) == (5, [])


def go_offline(world, seconds_ago, *, transient):
    world.nodes["h1"].status.since_ms = now_ms() - seconds_ago * 1000
    world.nodes["h1"].info.conditions.add(kind=SHUTTING_DOWN, transient=transient)


def test_a_rebooting_host_is_not_replaced(world):
    go_offline(world, 30, transient=True)
    result = add("--replace --release-volumes --yes")
    assert (result.exit_code, world.changes) == (5, [])
    assert "cannot replace host h1 because it is rebooting" in result.stderr


@pytest.mark.parametrize(("seconds_ago", "transient"), [(400, True), (30, False)])
def test_a_host_that_was_powered_off_or_did_not_return_from_a_reboot_is_replaced(world, seconds_ago, transient):
    go_offline(world, seconds_ago, transient=transient)
    assert add("--replace --release-volumes").exit_code == 0


def test_a_host_that_has_rebooted_into_a_new_operating_system_replaces_itself(world):
    go_offline(world, 30, transient=True)
    world.port_states = {"10.0.0.1:3000": "local", "10.0.0.1:8090": "local"}
    assert add("--replace --release-volumes").exit_code == 0


@pytest.mark.parametrize(("seconds_ago", "warns"), [(30, True), (400, False)])
def test_the_plan_warns_that_a_host_that_has_just_crashed_may_return(world, seconds_ago, warns):
    world.nodes["h1"].status.since_ms = now_ms() - seconds_ago * 1000
    assert ("may be rebooting after a crash" in add("--replace").stderr) == warns


def test_the_new_host_distinguishes_open_ports_from_its_own_addresses(tmp_path):
    def run(command):
        return CommandResult(0, subprocess.check_output(command, shell=True, text=True), "")

    machine = Machine(SimpleNamespace(run=run), SimpleNamespace(python=SimpleNamespace(path=sys.executable)))
    with socket.create_server(("127.0.0.1", 0)) as listening, socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        addresses = [f"127.0.0.1:{server.getsockname()[1]}" for server in (listening, closed)]
        assert machine.probe_ports(addresses) == dict(zip(addresses, ["open", "local"], strict=True))


def test_a_host_that_comes_back_during_the_checks_is_not_replaced(world, monkeypatch):
    monkeypatch.setattr(Ssh, "follow", lambda *_: setattr(world.nodes["h1"], "phase", "READY"))
    assert "it is still running" in add("--replace --release-volumes").stderr
    assert world.changes == []


@pytest.mark.parametrize(
    ("spoil", "message"),
    [
        (lambda world: setattr(world, "check_exit_code", 8), "install` exited with code 8"),
        (lambda world: world.open_ports.remove("10.0.0.3:3000"), "cannot connect to the coordinators at 10.0.0.3:3000"),
        (lambda world: world.open_ports.remove("127.0.0.1:8070"), "cannot connect to the coordinators at 127.0.0.1"),
        (lambda world: setattr(world.members["h2"], "health", "dead"), "coordinator h2 is also unavailable"),
        (lambda world: setattr(world.volumes[0], "state", "MOVING"), "volume move shop/data --cancel"),
        (lambda world: setattr(world, "host_name", "h2"), "the name h2 is already used by another host"),
        (lambda world: world.installed.update(agent="h2"), "it already runs the agent h2"),
        (lambda world: world.installed.update(agent="h1", coordinator="h1"), "there is nothing to replace"),
    ],
)
def test_nothing_is_removed_if_the_new_host_could_not_take_over(world, spoil, message):
    spoil(world)
    result = add("--replace --old-name h1 --release-volumes")
    assert result.exit_code != 0
    assert message in result.stderr
    assert world.changes == []


def test_a_host_with_another_name_is_told_which_hosts_are_down(world):
    world.host_name = "h4"
    assert "select the host to replace with --old-name; these hosts are down: h1" in add("--replace").stderr


def test_without_a_terminal_yes_does_not_give_up_a_volume(world):
    result = add("--replace --yes")
    assert (result.exit_code, world.changes) == (5, [])
    assert "shop/data (used by shop/db, shop/dump)" in result.stderr
    assert "add --release-volumes" in result.stderr


@pytest.mark.parametrize(("answer", "state"), [("release", "RELEASED"), ("keep", "LOST"), ("", "OFFLINE")])
def test_in_a_terminal_the_user_decides_about_the_volumes_even_with_yes(world, monkeypatch, answer, state):
    monkeypatch.setattr(confirmation, "is_interactive", lambda: True)
    result = add("--replace --yes", f"{answer}\n")
    assert "EMPTY volumes" in result.stderr
    assert world.volumes[0].state == state
    assert bool(world.changes) == bool(answer)


def test_kept_volumes_stay_bound_to_the_old_host(world):
    result = add("--replace --keep-volumes")
    assert (result.exit_code, world.volumes[0].id) == (0, "v1")
    assert "these volumes were not released" in result.stderr


def test_a_volume_that_the_new_host_turns_out_to_have_is_not_released(world):
    world.has_old_disk = True
    assert add("--replace --release-volumes").exit_code == 0
    assert world.volumes[0].state == "IN_USE"


@pytest.mark.parametrize("name", ["h1", "h4"])
def test_a_volume_of_which_the_new_host_has_a_copy_is_not_released(world, name):
    world.host_name = name
    world.copies = [PersistentVolume(namespace="shop", name="data", id="v1", node_id=name, state="COPY")]
    result = add("--replace --old-name h1 --release-volumes")
    assert (result.exit_code, world.volumes[0].id) == (0, "v1")
    assert f"`cloudless volume adopt shop/data --node {name}`" in result.stderr


def test_a_network_drive_cannot_be_kept_if_the_new_host_would_start_its_task(world):
    world.volumes[0].drive = "nas:/data"
    result = add("--replace --keep-volumes")
    assert (result.exit_code, world.changes) == (5, [])
    assert "`cloudless volume release shop/data`" in result.stderr
    assert add("--replace --keep-volumes --old-name h1 --name h4").exit_code == 0


def test_a_network_drive_is_released_while_its_node_is_still_offline(world):
    world.volumes[0].drive = "nas:/data"
    assert "Make sure that h1 is powered off" in add("--replace --release-volumes").stderr
    assert world.changes.index("release volume") < world.changes.index("install agent")


def test_the_new_host_gets_only_the_roles_of_the_old_host(world):
    world.members["h5"] = Member(name="h5", health="healthy")
    del world.members["h1"], world.identities["coordinator", "h1"]
    assert add("--replace --keep-volumes").exit_code == 0
    assert world.installed == {"agent": "h1"}


def test_a_coordinator_whose_member_was_removed_by_hand_is_still_replaced(world):
    del world.members["h1"], world.nodes["h1"]
    world.volumes = []
    assert add("--replace").exit_code == 0
    assert world.installed == {"coordinator": "h1"}


def test_a_dead_spare_is_removed_directly(world):
    world.members["h1"].MergeFrom(Member(learner=True, health="silent"))
    assert add("--replace --release-volumes").exit_code == 0
    assert "remove member" in world.changes
    assert_replaced(world, "h1")


def test_settings_go_to_the_service_that_has_them_and_override_the_old_settings(world):
    assert add("--replace --keep-volumes --set ZONE=b --set RAFT_ADDR=10.0.0.9:3001").exit_code == 0
    assert world.arguments["agent"][-2:] == ["--set", "CLOUDLESS_ZONE=b"]
    assert world.arguments["coordinator"][-4:] == ["--name", "h1", "--set", "CLOUDLESS_RAFT_ADDR=10.0.0.9:3001"]


@pytest.mark.parametrize(
    "options",
    ["--old-name h1", "--release-volumes", "--replace root@other", "--replace --keep-volumes --release-volumes"],
)
def test_contradictory_options_are_rejected(world, options):
    assert add(options).exit_code == 2


def test_adding_a_coordinator_with_the_name_of_a_dead_coordinator_suggests_replacing_it(world):
    result = add("--coordinator --with-agent")
    assert "the name h1 belongs to a dead coordinator" in result.stderr
    assert "`cloudless node add --prepare --replace root@new`" in result.stderr
    assert world.changes == []


def test_adding_a_host_honors_a_pending_cluster_replace(world):
    world.replacements["h1"] = "h1"
    assert add("--coordinator --with-agent --name h1").exit_code == 0
    assert world.members["h1"].health == "healthy"


def test_an_agent_can_take_the_name_of_a_dead_host_and_nothing_is_released(world):
    result = add("--name h1")
    assert (result.exit_code, world.changes) == (0, ["install agent"])
    assert "warning: the dead node h1 has volumes (shop/data)" in result.stderr
    assert "warning: coordinator h1 is dead" in result.stderr
    assert "`cloudless node add --prepare --replace root@new`" in result.stderr


@pytest.mark.parametrize("options", ["", "--coordinator", "--coordinator --with-agent"])
def test_a_host_whose_services_are_down_is_repaired_without_replace(world, options):
    world.installed.update(agent="h1", coordinator="h1", has_environment="yes")
    result = add(f"--name h1 {options}")
    assert (result.exit_code, world.volumes[0].id) == (0, "v1")
    assert "installing it again" in result.stderr
    assert "warning" not in result.stderr


@pytest.mark.parametrize("name", ["h1", "h4"])
def test_a_replacement_behind_nat_gets_its_own_public_address(world, ssh_addresses, name):
    world.host_name = name
    world.nodes["h1"].spec.labels["cloudless.io/public-address"] = "11.0.0.1"
    ssh_addresses["root@new"] = ["11.0.0.4"]
    assert add("--replace --old-name h1 --release-volumes").exit_code == 0
    assert world.nodes[name].spec.labels["cloudless.io/public-address"] == "11.0.0.4"


def test_a_script_must_confirm_the_replacement(world):
    result = add("--replace --release-volumes", yes=False)
    assert (result.exit_code, "add --yes" in result.stderr, world.changes) == (5, True, [])
