"""`agent install` on a host with a stand-in for systemd; the service is a small script that answers as an agent."""

from __future__ import annotations

import json
import os
import socket
from unittest.mock import Mock

import pytest

from cloudless.adapters.etcd_process.membership_marker import Marker, MarkerState
from cloudless.cli.install import installer as setting_up
from cloudless.cli.install.installer import Installer
from cloudless.cli.install.options import InstallOptions, read_settings, split_settings
from cloudless.cli.install.systemd import Systemd
from cloudless.cli.install.uninstall import InstalledService
from cloudless.errors import BadSettings, Conflict, InvalidSpec, StartupError, StoreTimeout
from tests.unit.cli.install.agent_service_fixtures import (
    UNIT,
)
from tests.unit.cli.install.agent_service_fixtures import agent as agent
from tests.unit.cli.install.agent_service_fixtures import installer as installer
from tests.unit.cli.install.agent_service_fixtures import systemd as systemd


def test_a_service_runs_with_its_settings_and_is_left_alone_afterwards(installer, agent, systemd, tmp_path):
    assert installer.install(agent).changed
    seen = json.loads((tmp_path / "data" / "seen").read_text())
    assert seen["argv"] == ["agent", "run", "--supervised", "--env-file", str(tmp_path / "etc/agent.env")]
    assert seen["environ"]["CLOUDLESS_NODE_ID"] == "n1"
    assert seen["environ"]["PATH"].startswith("/usr/local/sbin:")
    pid, calls = systemd.pid(UNIT), systemd.calls()
    assert f"enable {UNIT}" in calls
    assert "RestartSteps" not in (systemd.units / UNIT).read_text(), "this systemd is too old for it"

    assert not installer.install(agent).changed
    assert (systemd.pid(UNIT), systemd.calls()) == (pid, calls)


def test_an_existing_service_is_exempt_from_needrestart_until_it_is_uninstalled(installer, agent, tmp_path):
    installer.install(agent)
    exemption = tmp_path / "needrestart/conf.d/cloudless-agent.conf"
    exemption.unlink()
    assert not installer.install(agent).changed
    assert r"$nrconf{override_rc}{qr(^cloudless-agent\.service$)} = 0;" in exemption.read_text().splitlines()
    InstalledService("agent", installer.layout).uninstall()
    assert not exemption.exists()


def test_a_newer_version_restarts_it_and_keeps_the_settings(installer, agent, systemd, monkeypatch):
    installer.install(agent)
    file = installer.layout.settings_file("agent")
    file.write_text(file.read_text() + "CLOUDLESS_ZONE=by-hand\n")
    pid = systemd.pid(UNIT)
    monkeypatch.setattr(setting_up, "find_build", lambda: "9.9.9")
    assert installer.install(InstallOptions(role="agent")).changed
    assert systemd.pid(UNIT) != pid
    assert file.read_text().endswith("CLOUDLESS_ZONE=by-hand\n")


@pytest.mark.extended
@pytest.mark.parametrize(("had_env_file", "zone"), [(False, "a"), (True, "b")])
def test_an_upgrade_does_not_activate_export_lines_that_systemd_has_ignored(
    installer, agent, capsys, had_env_file, zone
):
    installer.install(agent)
    file, unit = installer.layout.settings_file("agent"), installer.layout.unit_file("agent")
    file.write_text(file.read_text() + "CLOUDLESS_ZONE=a\nexport CLOUDLESS_ZONE=b\n")
    if not had_env_file:
        unit.write_text(unit.read_text().replace(f" --env-file {file}", ""))
    assert installer.install(InstallOptions(role="agent")).settings.zone == zone
    assert ("\n# export CLOUDLESS_ZONE=b\n" in file.read_text()) != had_env_file
    assert ("commented out: CLOUDLESS_ZONE" in capsys.readouterr().err) != had_env_file


def test_an_upgrade_does_not_reload_systemd(installer, agent, systemd, monkeypatch):
    """A reload revokes the GPU access of running NVIDIA containers."""
    installer.install(agent)
    assert systemd.count_reloads() == 1
    pid = systemd.pid(UNIT)
    monkeypatch.setattr(setting_up, "find_build", lambda: "9.9.9")
    systemd.run(["systemctl", "disable", "--no-reload", UNIT])
    installer.install(InstallOptions(role="agent", settings={"CLOUDLESS_ZONE": "b"}))
    assert systemd.pid(UNIT) != pid
    assert systemd.count_reloads() == 1


@pytest.mark.extended
def test_a_changed_unit_is_reloaded_even_if_the_installer_was_killed_after_writing_it(
    installer, agent, systemd, monkeypatch
):
    installer.install(agent)
    monkeypatch.setattr(Systemd, "supports_backoff", True)
    with monkeypatch.context() as killed:
        killed.setattr(Systemd, "start", Mock(side_effect=KeyboardInterrupt))
        with pytest.raises(KeyboardInterrupt):
            installer.install(agent)
    assert systemd.count_reloads() == 1
    installer.install(agent)
    assert systemd.count_reloads() == 2


def test_a_new_service_gets_the_proxy_of_the_shell_and_keeps_it(installer, agent, tmp_path, monkeypatch):
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("https_proxy", "http://proxy.invalid:3128")
    installer.install(agent)
    assert json.loads((tmp_path / "data/seen").read_text())["environ"]["HTTPS_PROXY"] == "http://proxy.invalid:3128"
    monkeypatch.setenv("https_proxy", "http://other.invalid:3128")
    assert not installer.install(agent).changed


def test_a_proxy_variable_can_be_set_for_both_services_of_a_host():
    settings = read_settings(["HTTPS_PROXY=http://proxy.invalid", "no_proxy=10.0.0.0/8"], ["coordinator", "agent"])
    expected = {"HTTPS_PROXY": "http://proxy.invalid", "NO_PROXY": "10.0.0.0/8"}
    assert split_settings(settings) == (expected, expected)


def test_a_check_reports_a_used_port_and_installs_nothing(installer, agent, systemd):
    installer.check(agent)
    port = int(agent.settings["CLOUDLESS_AGENT_ADDR"].rpartition(":")[2])
    with socket.create_server(("127.0.0.1", port)), pytest.raises(BadSettings, match="already in use"):
        installer.check(agent)
    assert not installer.layout.settings_dir.exists()
    assert not systemd.calls()


def test_an_installation_that_was_killed_before_the_restart_is_completed_by_the_next(
    installer, agent, systemd, monkeypatch
):
    installer.install(agent)
    pid = systemd.pid(UNIT)
    changed = InstallOptions(role="agent", settings={"CLOUDLESS_ZONE": "b"})
    with monkeypatch.context() as killed:
        killed.setattr(Systemd, "start", Mock(side_effect=KeyboardInterrupt))
        with pytest.raises(KeyboardInterrupt):
            installer.install(changed)
    assert installer.install(changed).changed
    assert systemd.pid(UNIT) != pid
    assert not installer.install(changed).changed


def test_a_service_that_runs_is_started_at_the_next_boot_too(installer, agent, systemd):
    installer.install(agent)
    pid = systemd.pid(UNIT)
    systemd.run(["systemctl", "disable", UNIT])
    installer.install(agent)
    assert systemd.calls()[-1] == f"enable {UNIT}"
    assert systemd.pid(UNIT) == pid


def test_a_founder_whose_data_are_gone_founds_no_second_cluster(installer, systemd, tmp_path):
    """The installation has completed, so the settings file no longer enables bootstrapping."""
    installer.layout.settings_dir.mkdir()
    installer.layout.settings_file("coordinator").write_text(
        f"CLOUDLESS_NODE_ID=c1\nCLOUDLESS_ADVERTISE_ADDR=10.0.0.1:8080\nCLOUDLESS_DATA_DIR={tmp_path}/not-mounted\n"
    )
    installer.layout.unit_file("coordinator").write_text("[Service]\nExecStart=sleep 60\n")
    with pytest.raises(Conflict, match="would create a second cluster") as refused:
        installer.install(InstallOptions(role="coordinator"))
    assert "`cloudless token create --role coordinator --name c1`" in refused.value.hint
    assert not systemd.calls()


def test_a_coordinator_is_let_in_again_once_even_if_that_takes_too_long(installer, systemd, tmp_path, monkeypatch):
    """Else it would join again whenever somebody removes it."""
    file, marker = installer.layout.settings_file("coordinator"), tmp_path / "data" / "member.json"
    marker.parent.mkdir()
    Marker(MarkerState.LEFT).write(marker)

    def be_slow(*_, **__):
        assert "CLOUDLESS_REJOIN=true" in file.read_text()
        Marker(MarkerState.BOOTSTRAPPED).write(marker)
        raise StoreTimeout("it is catching up")

    monkeypatch.setattr(Installer, "_prepare", lambda *_: None)
    monkeypatch.setattr(Installer, "_start", be_slow)
    local = {f"CLOUDLESS_{name}_ADDR": "127.0.0.1:1" for name in ("BIND", "HTTP", "METRICS", "RAFT")}
    settings = {"CLOUDLESS_TLS_ENABLED": "false", "CLOUDLESS_DATA_DIR": str(marker.parent), **local}
    with pytest.raises(StoreTimeout):
        installer.install(InstallOptions(role="coordinator", name="c1", settings=settings))
    assert "CLOUDLESS_REJOIN" not in file.read_text()


def test_a_failed_service_is_reported_with_its_last_output_and_a_retry_completes_it(installer, agent):
    with pytest.raises(StartupError, match="looking around") as failed:
        installer.install(
            InstallOptions(
                role="agent", join=agent.join, name="n1", settings={**agent.settings, "CLOUDLESS_ZONE": "bad"}
            )
        )
    assert "run this command again" in failed.value.hint
    assert installer.install(InstallOptions(role="agent", settings={"CLOUDLESS_ZONE": "good"})).changed


def test_without_systemd_it_says_what_to_run(installer, agent, systemd):
    systemd.booted.rmdir()
    with pytest.raises(StartupError, match="does not run systemd") as refused:
        installer.install(agent)
    assert f"agent run --supervised --env-file {installer.layout.settings_file('agent')}`" in refused.value.hint


def test_a_port_that_is_taken_is_named_before_anything_is_written(installer, agent):
    with socket.create_server(("127.0.0.1", 0)) as other:
        address = f"127.0.0.1:{other.getsockname()[1]}"
        taken = {**agent.settings, "CLOUDLESS_AGENT_ADDR": address}
        with pytest.raises(
            BadSettings, match=f"address {address} is already in use by pid .*, but cloudless needs it for the agent"
        ):
            installer.install(InstallOptions(role="agent", join=agent.join, name="n1", settings=taken))
    assert not installer.layout.settings_dir.exists()


def test_with_tls_a_new_host_needs_a_token(installer, agent):
    settings = {**agent.settings, "CLOUDLESS_TLS_ENABLED": "true"}
    with pytest.raises(InvalidSpec, match="--token: a join token is required") as refused:
        installer.install(InstallOptions(role="agent", join=agent.join, name="n1", settings=settings))
    assert "cloudless token create --role agent --name n1" in refused.value.hint


def test_a_token_without_a_cluster_to_join_founds_none(installer, tmp_path):
    settings = {"CLOUDLESS_DATA_DIR": str(tmp_path / "data")}
    with pytest.raises(InvalidSpec, match="--join: a coordinator address is required"):
        installer.install(InstallOptions(role="coordinator", name="c1", settings=settings), "cl1.a.b.c")
    assert not installer.layout.settings_dir.exists()
