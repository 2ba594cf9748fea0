"""`agent install` brings nftables, with a stand-in for the package manager."""

from __future__ import annotations

import shutil

import pytest

from cloudless.cli.install import host_network, host_packages
from cloudless.cli.output.progress import Progress
from cloudless.settings import AgentSettings, read_agent_settings


@pytest.fixture
def apt(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(host_network, "find_program", shutil.which)
    program = tmp_path / "apt-get"
    program.write_text(f'#!/bin/sh\ncase "$*" in install*nftables*) /bin/cp "$0" {tmp_path}/nft;; esac\n')
    program.chmod(0o755)
    (tmp_path / "ip").symlink_to(program)
    return program


def provide(**more):
    told = {"NODE_ID": "n1", "COORDINATOR_ADDR": "192.0.2.1:8080", "AGENT_ADDR": "192.0.2.2:8090", **more}
    settings = read_agent_settings({f"CLOUDLESS_{name}": value for name, value in told.items()})
    return host_network.install_network_tools(settings, Progress())


def test_nftables_is_installed_once_and_only_for_an_agent_that_makes_rules(apt):
    assert not provide(SERVICE_NETWORK="false")
    assert not provide(AGENT_ADDR="127.0.0.1:8090")
    assert provide()
    assert not provide()


@pytest.mark.parametrize("has_kernel_support", [True, False])
def test_btrfs_progs_is_installed_only_if_the_kernel_supports_btrfs(apt, monkeypatch, capsys, has_kernel_support):
    monkeypatch.setattr(host_packages, "has_programs", lambda: False)
    monkeypatch.setattr(host_packages, "has_kernel_support", lambda: has_kernel_support)
    host_packages.install_btrfs_tools(AgentSettings(node_id="n1", advertise_address="192.0.2.2:8090"), Progress())
    assert ("btrfs-progs`" if has_kernel_support else "does not support Btrfs") in capsys.readouterr().err


def test_a_failure_is_a_warning_with_the_reason_and_the_command(apt, capsys):
    apt.write_text("#!/bin/sh\necho 'E: Unable to locate package nftables' >&2\nexit 100\n")
    assert not provide()
    output = capsys.readouterr().err
    assert "✗ install nftables" in output
    assert "Unable to locate package" in output
    assert "task ports are open to anyone. To fix this, run `apt-get install" in output
    assert output.endswith("then restart the agent\n")


def test_installing_wireguard_later_needs_no_restart(apt, capsys):
    host_network.install_wireguard(AgentSettings(node_id="n1", advertise_address="192.0.2.2:8090"), Progress())
    output = capsys.readouterr().err
    assert "cannot install wireguard-tools" in output
    assert "restart" not in output


@pytest.mark.parametrize(("docker", "warns"), [("auto", True), ("false", False)])
def test_missing_docker_is_reported_unless_it_is_disabled(tmp_path, capsys, docker, warns):
    settings = AgentSettings(node_id="n1", docker=docker, docker_host=f"unix://{tmp_path}/docker.sock")
    host_packages.warn_about_missing_docker(settings)
    assert ("cannot run containers" in capsys.readouterr().err) == warns
