"""`node move-data` moves protected volumes away first, reports a failed copy, and continues after an interruption."""

import json
import shlex
from itertools import count

import pytest

from cloudless.adapters.data_location.record import DUE_FILE, FAILURE_FILE
from cloudless.cli.machines.host_maintenance import data_move
from cloudless.cli.machines.ssh import CommandResult
from tests.unit.cli.machines.maintenance_world import World

MOVE = "move-data h1 --to /mnt/data -y"


class DiskWorld(World):
    """The first `failures` copies fail. `rejection` is the error output of the host's check."""

    def __init__(self, monkeypatch):
        super().__init__(monkeypatch)
        monkeypatch.setattr(data_move, "RECONNECT_INTERVAL_S", 0)
        self.location, self.failures, self.rejection = self.hosts["h1"].data_location, 0, ""
        self.can_move_volumes, self.is_disk_full, self.unstored = True, False, {}

    def _list_drain_moves(self, node_id):
        return super()._list_drain_moves(node_id) if self.can_move_volumes else []

    def _run_ssh(self, target, command):
        words = shlex.split(command)
        if words[-1].startswith("realpath"):
            return CommandResult(0, words[-1].split()[-1], "")
        if str(FAILURE_FILE) in command:
            return CommandResult(0, json.dumps(self.unstored), "")
        if "move-data" not in words:
            return super()._run_ssh(target, command)
        if self.rejection:
            return CommandResult(5, "", self.rejection)
        if "--request" in words:
            self.location.update(phase="requested", target_id=str(len(self.changes)))
            self._change("--request")
        return CommandResult(0, json.dumps({"data_dir": "/data", "size_bytes": 1, "free_bytes": 2}), "")

    def _modify_host(self, name, script):
        if "systemctl reboot" in script and self.is_disk_full:
            self.unstored = self.location | {"phase": "", "error": "No space left on device"}
        elif "systemctl reboot" in script and str(DUE_FILE) in script:
            result = {"error": "the power failed"} if self.failures else {"disk": "/mnt/data", "old_copy": "/data.old"}
            self.location.update(result, phase="")
            self.failures = max(0, self.failures - 1)
        return super()._modify_host(name, script)


@pytest.fixture(autouse=True)
def world(monkeypatch, tmp_path):
    monkeypatch.setenv("CLOUDLESS_CONFIG", str(tmp_path))
    return DiskWorld(monkeypatch)


def test_protected_volumes_leave_by_a_planned_move_and_a_repetition_changes_nothing(world):
    world.add_volume("db", protection={})
    assert "--delete-old" in world.run(MOVE).stderr
    changes = list(world.changes)
    assert changes.index("MoveVolume") < changes.index("--request") < changes.index("reboot h1")
    assert world.run(MOVE).exit_code == 0
    assert world.changes == changes


def test_nothing_changes_if_the_host_rejects_the_disk(world):
    world.rejection = "error: the disk is too small\nhint: use a larger disk\n"
    assert "host h1: the disk is too small\nhint: use a larger disk" in world.run(MOVE).stderr
    assert not world.changes


def test_a_failed_copy_is_an_error_and_returns_the_node_to_service(world):
    world.failures = 1
    result = world.run(MOVE)
    assert result.exit_code
    assert "was not moved to /mnt/data: the power failed" in result.stderr
    assert (world.hosts["h1"].reboots, world.nodes["h1"].spec.cordoned) == (1, False)


def test_a_failure_that_the_full_disk_cannot_store_is_reported_and_the_move_can_be_repeated(world):
    world.is_disk_full = True
    assert "was not moved to /mnt/data: No space left on device" in world.run(MOVE).stderr
    assert not world.nodes["h1"].spec.cordoned
    world.is_disk_full = False
    assert world.run(MOVE).exit_code == 0


def test_a_volume_that_would_fail_over_during_the_copy_prevents_the_move(world):
    world.can_move_volumes = False
    world.add_volume("db", protection={"failover": "FAILOVER_MODE_AUTO"}, standby={"node_id": "h2"})
    assert "volume shop/db cannot leave node h1" in world.run(MOVE).stderr
    assert not world.changes

    world.add_volume("db", protection={"failover": "FAILOVER_MODE_MANUAL"}, standby={"node_id": "h2"})
    assert world.run(MOVE).exit_code == 0


def test_a_volume_that_unexpectedly_stays_prevents_the_reboot(world, monkeypatch):
    world.add_volume("db", protection={"failover": "FAILOVER_MODE_AUTO"}, standby={"node_id": "h2"})
    monkeypatch.setattr(world, "_change", lambda _: setattr(world, "can_move_volumes", False))
    assert "volume shop/db cannot leave node h1" in world.run(MOVE).stderr
    assert (world.hosts["h1"].reboots, world.nodes["h1"].spec.cordoned) == (0, False)


def test_a_repetition_after_days_uncordons_the_node_without_another_reboot(world):
    host = world.hosts["h1"]
    host.on_reboot = "hang"
    assert world.run(MOVE).exit_code
    world.set_power("h1", is_up=True)
    host.is_record_old = True

    assert world.run(MOVE).exit_code == 0
    assert (host.reboots, host.record, world.nodes["h1"].spec.cordoned) == (1, "", False)


@pytest.mark.parametrize("is_mounted", [True, False])
def test_a_retired_host_is_recognized_by_its_moved_data(world, monkeypatch, is_mounted):
    def run_ssh(target, command, run=world._run_ssh):
        is_on_disk = "sed -En" in command and "/mnt/data/cloudless-data/" in command
        if "/var/lib/cloudless-agent/identity" in command or (is_on_disk and not is_mounted):
            return CommandResult(0, "", "")
        return CommandResult(0, "store-1", "") if is_on_disk and "/id " in command else run(target, command)

    assert world.run("retire h1 -y").exit_code == 0
    world.location.update(data_dir="/var/lib/cloudless-agent", disk="/mnt/data", store_id="store-1")
    monkeypatch.setattr(world, "_run_ssh", run_ssh)

    result = world.run("retire h1 --delete-data -y --ssh-target h1=root@192.0.2.1")

    assert (result.exit_code == 0, world.hosts["h1"].has_data) == (is_mounted, not is_mounted), result.output
    assert is_mounted or "/mnt/data is not mounted" in result.stderr


@pytest.mark.extended
@pytest.mark.parametrize("has_failed_copy", [False, True])
def test_a_repetition_completes_the_move_after_an_interruption_at_any_step(monkeypatch, has_failed_copy):
    for step in count(1):
        world = DiskWorld(monkeypatch)
        world.interrupt_after, world.failures = step, int(has_failed_copy)
        world.run(MOVE)
        if len(world.changes) < step:
            break
        world.failures = 0
        result = world.run(MOVE)
        assert result.exit_code == 0, result.output
        assert world.location["disk"] == "/mnt/data"
        assert (world.nodes["h1"].spec.cordoned, world.hosts["h1"].record) == (False, "")
    assert step > 5
