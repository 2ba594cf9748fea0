"""A failed switch returns to the old environment. The builds are small scripts that run under a fake systemd."""

import errno
import os
import signal
import sys
import venv
from pathlib import Path
from unittest.mock import Mock

import pytest
from click.testing import CliRunner

from cloudless.cli.install import environments, executable, readiness, service_switch
from cloudless.cli.install.systemd import ServiceState
from cloudless.errors import StartupError
from tests.unit.cli.install.agent_service_fixtures import SERVICE, UNIT, agent, installer, systemd  # noqa: F401
from tests.waiting import wait_until

CRASH = "raise SystemExit('the new build crashed' + 20 * '\\nFound left-over process 642 (caddy)')"


class Host:
    def __init__(self, root, services, monkeypatch):
        self.root, self.systemd, self._monkeypatch = root, services, monkeypatch

    def stage(self, name, source):
        """Create an environment, and make it that of the installer."""
        directory = self.root / name
        venv.create(directory, symlinks=True)
        package = next(directory.glob("lib/*/site-packages")) / "cloudless/cli"
        package.mkdir(parents=True)
        (package / "main.py").write_text(source)
        (directory / "bin/cloudless").write_text(f"#!{directory}/bin/python\nimport cloudless.cli.main\n")
        (directory / "bin/cloudless").chmod(0o755)
        self._monkeypatch.setattr(sys, "prefix", str(directory))
        self._monkeypatch.setattr("cloudless.cli.install.installer.find_build", lambda: name)
        return directory

    def read_environment(self):
        return Path(Path(f"/proc/{self.systemd.pid(UNIT)}/cmdline").read_text().partition("\0")[0]).parents[1]


@pytest.fixture(params=["environments/env.old", "."], ids=["current-layout", "layout-of-0.11"])
def host(request, tmp_path, monkeypatch, installer, agent, systemd):  # noqa: F811
    host = Host(tmp_path / "opt", systemd, monkeypatch)
    for module in (service_switch, environments):
        monkeypatch.setattr(module, "Layout", lambda: installer.layout)
    monkeypatch.setattr(service_switch, "_measure_load_s", Mock(return_value=0))
    monkeypatch.setattr(service_switch, "STABLE_S", 0)
    for module in (executable.__name__, "cloudless.cli.install.installer"):
        monkeypatch.setattr(f"{module}.find_program", lambda: (str(host.root / "bin/cloudless"),))
    environments.activate(host.stage(request.param, SERVICE))
    installer.install(agent)
    return host


def test_activation_removes_the_alias_of_an_earlier_release(tmp_path):
    environment = tmp_path / "environments/env.new"
    environment.mkdir(parents=True)
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin/cloudlessctl").symlink_to(tmp_path / "environments/env.old/bin/cloudlessctl")
    environments.activate(environment)
    assert sorted(path.name for path in (tmp_path / "bin").iterdir()) == ["cloudless", "pip", "pip3"]


def run(*arguments):
    return CliRunner().invoke(service_switch.main, arguments, catch_exceptions=False)


@pytest.mark.extended
def test_a_failed_service_keeps_its_old_build_until_an_upgrade_succeeds(host):
    old, broken = host.read_environment(), host.stage("environments/env.broken", CRASH)
    for _ in range(2):
        result = run("switch", "agent", "15", "--rollback")
        assert "the new build crashed" in result.output
        assert "runs its old version again" in result.output
        assert (result.exit_code, host.read_environment(), run("current").output) == (1, old, "")
        host.systemd.run(["systemctl", "stop", UNIT])
        environments.remove_unused(broken)
        service_switch.Installer(service_switch.Layout()).restart("agent")
    fixed = host.stage("environments/env.fixed", SERVICE)
    assert run("switch", "agent", "15", "--rollback").exit_code == 0
    assert (host.read_environment(), run("current").output) == (fixed, "agent\n")
    assert list(fixed.parent.iterdir()) == [fixed]


@pytest.mark.extended
def test_a_disk_that_fills_after_the_restart_does_not_prevent_the_rollback(host, monkeypatch):
    def fill_disk(service, duration_s):
        error = OSError(errno.ENOSPC, "No space left on device")
        for module in ("adapters.host.durable_files", "cli.install.installer"):
            monkeypatch.setattr(f"cloudless.{module}.atomic_writer", Mock(side_effect=error))
        raise error

    old = host.read_environment()
    host.stage("environments/env.new", SERVICE)
    monkeypatch.setattr(readiness, "require_stable", fill_disk)
    assert "No space left on device\nThe agent was rolled back" in run("switch", "agent", "15", "--rollback").output
    assert host.read_environment() == old


@pytest.mark.extended
def test_an_unsafe_rollback_is_skipped(host):
    host.stage("environments/env.broken", CRASH)
    assert "was not rolled back" in run("switch", "agent", "15", "--no-rollback").output
    assert host.systemd.calls().count(f"restart {UNIT}") == 2


@pytest.mark.extended
def test_a_failure_before_the_restart_leaves_the_service_running(host, monkeypatch):
    pid = host.systemd.pid(UNIT)
    host.stage("environments/env.new", SERVICE)
    monkeypatch.setattr(service_switch.Installer, "install", Mock(side_effect=StartupError("no quorum")))
    assert (run("switch", "agent", "15", "--rollback").exit_code, host.systemd.pid(UNIT)) == (1, pid)


@pytest.mark.parametrize("later", [ServiceState("activating"), ServiceState("active", pid=2)])
def test_a_service_must_keep_running_after_it_joins(later):
    service = Mock(read_state=Mock(side_effect=[ServiceState("active", pid=1), later]))
    with pytest.raises(StartupError, match="exited after it joined"):
        readiness.require_stable(service, 60)


@pytest.mark.extended
def test_an_agent_that_hangs_in_its_shutdown_is_killed_before_the_fence_expires(host, monkeypatch):
    ready = host.root / "ignores-sigterm"
    hanging = f"import signal\nsignal.signal(signal.SIGTERM, signal.SIG_IGN)\nopen({str(ready)!r}, 'w')\n{SERVICE}"
    host.stage("environments/env.hanging", hanging)
    assert run("switch", "agent").exit_code == 0
    wait_until(ready.exists)
    old_pid, kill = host.systemd.pid(UNIT), Mock(wraps=os.kill)
    monkeypatch.setattr("cloudless.cli.install.systemd.os", Mock(kill=kill))
    monkeypatch.setattr(service_switch, "FENCED_STOP_S", 0.1)
    new = host.stage("environments/env.new", SERVICE)
    assert (run("switch", "agent", "15").exit_code, host.read_environment()) == (0, new)
    kill.assert_called_once_with(old_pid, signal.SIGKILL)
