"""`node move-data` moves protected volumes away first, reports a failed copy, and continues after an interruption."""

import json
import shlex
from itertools import count

import pytest

from cloudless.cli.machines.host_maintenance import data_move
from cloudless.cli.machines.ssh import CommandResult
from tests.unit.cli.machines.maintenance_world import World

MOVE = "move-data h1 --to /mnt/data -y"


class DiskWorld(World):
    """The first `failures` copies fail. `rejection` is the error output of the host's check."""

    def __init__(self, monkeypatch):
        super().__init__(monkeypatch)
        monkeypatch.setattr(data_move, "RECONNECT_INTERVAL_S", 0)
        self.location, self.failures, self.rejection, self.level = self.hosts["h1"].data_location, 0, "", "0.14"

    def _get_status(self, responder):
        return {**super()._get_status(responder), "feature_level": self.level}

    def _run_ssh(self, target, command):
        words = shlex.split(command)
        if words[-1].startswith("realpath"):
            return CommandResult(0, words[-1].split()[-1], "")
        if "move-data" not in words:
            return super()._run_ssh(target, command)
        if self.rejection:
            return CommandResult(5, "", self.rejection)
        if "--check" not in words:
            self.location["phase"] = "requested" if "--request" in words else ""
            self._change(words[words.index("move-data") + 1])
        return CommandResult(0, json.dumps({"data_dir": "/data", "size_bytes": 1, "free_bytes": 2}), "")

    def _modify_host(self, name, script):
        if "systemctl reboot" in script and self.location.get("phase"):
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


def test_nothing_changes_if_the_host_rejects_the_disk_or_the_cluster_is_not_upgraded(world):
    world.rejection = "error: the disk is too small\nhint: use a larger disk\n"
    assert "host h1: the disk is too small\nhint: use a larger disk" in world.run(MOVE).stderr
    world.level = "0.13"
    assert "requires feature level 0.14" in world.run(MOVE).stderr
    assert not world.changes


def test_a_failed_copy_is_an_error_and_returns_the_node_to_service(world):
    world.failures = 1
    result = world.run(MOVE)
    assert result.exit_code
    assert "was not moved to /mnt/data: the power failed" in result.stderr
    assert (world.hosts["h1"].reboots, world.nodes["h1"].spec.cordoned) == (1, False)


def test_a_refused_reboot_withdraws_the_request(world):
    world.hosts["h1"].on_reboot = "refuse"
    assert "Operation inhibited" in world.run(MOVE).stderr
    assert world.location == {"phase": ""}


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
