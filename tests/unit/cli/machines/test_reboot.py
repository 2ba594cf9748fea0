"""`node reboot` restarts each host once, restores its cordon state, and stops at the first failure."""

import json
from itertools import count

import pytest

from cloudless.client.operations.host_maintenance import evacuation
from tests.unit.cli.machines.maintenance_world import World, create_certificate


@pytest.fixture(autouse=True)
def world(monkeypatch, tmp_path):
    monkeypatch.setenv("CLOUDLESS_CONFIG", str(tmp_path))
    return World(monkeypatch)


def list_reboots(world):
    return [change.split()[1] for change in world.changes if change.startswith("reboot")]


@pytest.mark.extended
def test_an_interruption_at_any_step_loses_neither_the_cordon_state_nor_the_progress(monkeypatch):
    for step in count(1):
        world = World(monkeypatch)
        world.nodes["h3"].spec.cordoned, world.interrupt_after = True, step
        world.add_volume("db", protection={})
        world.add_volume("files")
        if world.run("reboot --all -y").exit_code == 0:
            break
        result = world.run("reboot --all -y")
        assert result.exit_code == 0, result.output
        assert list_reboots(world)[:3] == ["h2", "h3", "h1"]
        was_complete = "reboot h1" in world.changes[:step] and world.changes[step - 1].startswith("record")
        assert len(list_reboots(world)) == 3 or was_complete
        assert [node.spec.cordoned for node in world.nodes.values()] == [False, False, True]
        assert not any(node.spec.labels or node.spec.draining for node in world.nodes.values())
        assert world.volumes["files"].node_id == "h1"
    assert step > 12


def test_one_server_is_rebooted_with_a_warning(monkeypatch):
    world = World(monkeypatch, count=1)
    (plan,) = json.loads(world.run("reboot h1 -y -o json").stdout)["hosts"]
    assert "accepts no commands" in plan["warnings"][0]
    assert (list_reboots(world), world.nodes["h1"].spec.cordoned) == (["h1"], False)


def test_the_plan_names_the_moved_volumes_whose_tasks_stop_without_a_quorum(monkeypatch):
    world = World(monkeypatch, count=2)
    world.add_volume("db", protection={"failover": "FAILOVER_MODE_AUTO"})
    world.add_volume("files", protection={"failover": "FAILOVER_MODE_MANUAL"})
    (plan,) = json.loads(world.run("reboot h1 --dry-run -o json").stdout)["hosts"]
    assert "the tasks that use shop/db stop even after the move, because they require a quorum" in plan["warnings"]


@pytest.mark.parametrize("command", ["reboot --all", "retire h1"])
def test_nothing_changes_without_confirmation(world, command):
    assert "add --yes" in world.run(command).stderr
    assert json.loads(world.run(f"{command} -y --dry-run -o json").stdout)["dryRun"]
    assert not world.changes


def test_a_reboot_that_would_lose_the_quorum_is_refused(world):
    world.set_power("h3", is_up=False)
    assert "a quorum requires 2" in world.run("reboot h2 -y").stderr
    assert not world.changes


def test_no_host_is_rebooted_if_another_machine_responds_for_one_of_them(world):
    world.hosts["h3"].certificate = create_certificate()
    assert "is not host h3 of this cluster" in world.run("reboot --all -y").stderr
    assert not world.changes


def test_a_refused_reboot_restores_the_cordon_state(world):
    world.hosts["h2"].on_reboot = "refuse"
    assert "Operation inhibited" in world.run("reboot --all -y").stderr
    assert (list_reboots(world), world.nodes["h2"].spec.cordoned) == ([], False)


def test_a_host_that_does_not_return_blocks_all_other_reboots(world):
    world.hosts["h2"].on_reboot = "hang"
    assert "stopped at host h2" in world.run("reboot --all -y").stderr
    assert "reboot of node h2 has not finished" in world.run("reboot h3 -y").stderr
    world.set_power("h2", is_up=True)
    assert world.run("reboot --all -y").exit_code == 0
    assert list_reboots(world) == ["h2", "h3", "h1"]


def test_a_repeated_run_tolerates_only_the_defects_from_before_the_first_run(world):
    world.workloads = [{"record": {"namespace": "shop", "name": "web"}, "summary": {"desired": 3, "ready": 2}}]
    world.hosts["h3"].on_reboot = "lose a task"
    for _ in range(2):
        assert world.run("reboot --all -y").exit_code
        assert list_reboots(world) == ["h2", "h3"]


def test_an_abandoned_run_does_not_make_another_command_skip_its_host(world):
    world.hosts["h3"].on_reboot = "refuse"
    assert world.run("reboot --all -y").exit_code
    assert world.run("reboot h2 -y").exit_code == 0
    assert list_reboots(world) == ["h2", "h2"]


@pytest.mark.parametrize("outcome", ["return", "hang", "refuse"])
def test_the_silence_ends_with_the_command(world, outcome):
    world.hosts["h2"].on_reboot = outcome
    world.run("reboot h2 -y")
    assert "UpdateNode" in world.changes
    assert not world.silences


def test_all_moves_start_before_the_first_one_is_awaited(world, monkeypatch):
    started = []
    monkeypatch.setattr(evacuation, "wait_moved", lambda *_: started.append(world.changes.count("MoveVolume")))
    world.add_volume("db", protection={})
    world.add_volume("uploads", protection={})
    assert world.run("reboot h1 -y").exit_code == 0
    assert started == [2, 2]


def test_the_host_of_a_protected_volume_is_last_so_that_the_volume_moves_once(world):
    world.leader = "h3"
    world.add_volume("db", protection={})
    assert world.run("reboot --all -y").exit_code == 0
    assert (list_reboots(world), world.changes.count("MoveVolume")) == (["h2", "h3", "h1"], 1)
