"""The systemd unit: which exits cause a restart, and how paths are quoted."""

from __future__ import annotations

import errno
import os
import shlex
import subprocess
from pathlib import Path

import pytest
from click.testing import CliRunner

from cloudless.adapters.etcd_process.datadir import DataDir
from cloudless.adapters.etcd_process.port_check import require_free
from cloudless.agent.state.data_dir_lock import lock_data_dir
from cloudless.cli.install.systemd_unit import render_unit
from cloudless.cli.main import cli
from cloudless.errors import (
    BadSettings,
    DataDamaged,
    DataDirLocked,
    DataLost,
    EtcdRefused,
    MemberRemoved,
    PortInUse,
    StartupError,
    exit_code_of,
    outcome_of,
)

FINAL = outcome_of(StartupError).exit_code


def read(text: str) -> dict[str, str]:
    return dict(line.split("=", 1) for line in text.splitlines() if "=" in line and line[0] != "#")


@pytest.mark.parametrize("role", ["agent", "coordinator"])
def test_a_service_is_started_for_ever_and_stopped_alone(role):
    unit = read(render_unit(role, ["/opt/cloudless/bin/cloudless"], Path("/etc/cloudless/x.env")))
    assert unit["ExecStart"] == f"/opt/cloudless/bin/cloudless {role} run --supervised --env-file /etc/cloudless/x.env"
    assert (unit["Restart"], unit["StartLimitIntervalSec"], unit["KillMode"]) == ("always", "0", "process")
    assert unit["OOMScoreAdjust"] == "-900"
    assert unit["EnvironmentFile"] == "/etc/cloudless/x.env"


def test_at_a_shutdown_the_agent_stops_before_everything_that_its_tasks_need():
    unit = read(render_unit("agent", ["/opt/cloudless/bin/cloudless"], Path("/etc/cloudless/x.env")))
    needed = {"network.target", "remote-fs.target", "docker.service", "cloudless-coordinator.service"}
    assert needed <= set(unit["After"].split())
    assert (unit["NotifyAccess"], unit["TimeoutStopSec"]) == ("main", "90")


def test_only_a_host_with_cgroup_v2_gets_an_io_weight():
    v2, v1 = (read(render_unit("agent", ["x"], Path("x"), has_cgroup_v2=is_v2)) for is_v2 in (True, False))
    assert v2 == {**v1, "IOWeight": "1000"}
    assert "IOWeight" not in v1


def test_an_older_systemd_gets_no_key_that_it_does_not_know():
    newer, older = (read(render_unit("agent", ["x"], Path("x"), supports_backoff=knows)) for knows in (True, False))
    assert newer.keys() - older.keys() == {"RestartSteps", "RestartMaxDelaySec"}
    assert older["RestartSec"] == newer["RestartSec"] == "1"


def test_only_errors_that_need_an_operator_prevent_a_restart():
    final = int(read(render_unit("agent", ["x"], Path("x")))["RestartPreventExitStatus"])
    ends = {kind: exit_code_of(kind("x"), supervised=True) for kind in (PortInUse, DataDirLocked, EtcdRefused)}
    assert final not in ends.values()
    assert exit_code_of(MemberRemoved("x"), supervised=True) == final
    assert exit_code_of(BadSettings([]), supervised=True) == final
    assert exit_code_of(PortInUse("x"), supervised=False) == final


def test_what_a_host_may_have_a_moment_later_is_waited_for(tmp_path, monkeypatch):
    """After a reboot an address or a disk may come late; one that is full is cleared by somebody."""

    def have_no_address(*_, **__):
        raise OSError(errno.EADDRNOTAVAIL, "Cannot assign requested address")

    monkeypatch.setattr("cloudless.adapters.etcd_process.port_check.socket.getaddrinfo", have_no_address)
    no_disk = tmp_path / "file" / "data"
    no_disk.parent.touch()
    late = (lambda: require_free("http://10.0.0.1:3000", "etcd peers"), lambda: DataDir(no_disk))
    for ask in (*late, lambda: lock_data_dir(no_disk)):
        with pytest.raises(StartupError) as refused:
            ask()
        assert exit_code_of(refused.value, supervised=True) != FINAL


def test_a_coordinator_whose_data_are_damaged_is_started_again_which_replaces_its_member():
    assert exit_code_of(DataDamaged("x"), supervised=True) != FINAL
    assert exit_code_of(DataLost("x"), supervised=True) == FINAL


def test_a_service_waits_for_the_disk_of_its_data():
    unit = read(render_unit("agent", ["x"], Path("x"), Path("/mnt/my 1% disk")))
    assert unit["RequiresMountsFor"] == '"/mnt/my 1%% disk/pool"'


def test_a_program_may_lie_anywhere():
    path = '/opt/my 100% "$x"/cloudless'
    command = read(render_unit("agent", [path], Path("/e 1%.env")))["ExecStart"]
    assert shlex.split(command.replace("%%", "%").replace("$$", "$"))[0] == path


@pytest.mark.parametrize(("program", "code"), [("true", 0), ("false", 1), ("/no such/python", 1)])
def test_a_program_that_does_not_start_is_logged_with_the_cause_and_the_fix(program, code):
    command = read(render_unit("agent", [program], Path("x")))["ExecStartPre"]
    result = subprocess.run(shlex.split(command.replace("$$", "$").replace("%H", "h1")), capture_output=True, text=True)
    assert result.returncode == code
    assert ("distribution upgrade has replaced Python" in result.stderr) == bool(code)
    assert ("cloudless node add root@h1" in result.stderr) == bool(code)
    assert "cloudless node add --coordinator root@%H" in render_unit("coordinator", [program], Path("x"))


@pytest.mark.parametrize(
    ("lines", "from_systemd", "expected"),
    [
        ("CLOUDLESS_ZONE=a # the first rack", "a # the first rack", "a"),
        ('CLOUDLESS_ZONE="a b" # the first rack', "a b# the first rack", "a b"),
        ("export CLOUDLESS_ZONE=a", None, "a"),
        ("CLOUDLESS_ZONE=old\nexport CLOUDLESS_ZONE=new", "old", "new"),
        ("CLOUDLESS_ZONE=a", "a-from-a-drop-in", "a-from-a-drop-in"),
    ],
)
def test_a_service_gets_the_settings_that_the_installer_has_validated(
    tmp_path, monkeypatch, lines, from_systemd, expected
):
    file = tmp_path / "agent.env"
    file.write_text(f"{lines}\n")
    environ = {"CLOUDLESS_ZONE": from_systemd} if from_systemd else {}
    monkeypatch.setattr(os, "environ", environ)
    monkeypatch.setattr("cloudless.cli.commands.run._run_server", lambda *_: 0)
    arguments = shlex.split(read(render_unit("agent", ["cloudless"], file))["ExecStart"])[1:]
    assert CliRunner().invoke(cli, arguments).exit_code == 0
    assert environ["CLOUDLESS_ZONE"] == expected
