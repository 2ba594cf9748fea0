"""The scripts that install packages on a new host, with stand-ins for its package manager and cloud-init."""

import subprocess
from types import SimpleNamespace

import pytest

from cloudless.cli.install import host_packages
from cloudless.cli.machines.preparation import probe, survey
from cloudless.cli.machines.preparation.packages import install_packages, plan_packages
from cloudless.cli.machines.preparation.survey import Survey
from cloudless.cli.machines.remote_host import Machine
from cloudless.cli.machines.ssh import CommandResult
from cloudless.cli.output.progress import Progress
from cloudless.errors import StartupError

AMAZON = Survey(distribution="amzn", programs=["dnf", "ip"])
DEBIAN = Survey(distribution="debian", codename="trixie", programs=["apt-get", "ip"])
ROCKY_10 = {"distribution": "rocky", "kernel": "6.12.0-55.el10.x86_64", "lacks_addrtype": True, "has_btrfs": False}
MODULES = "kernel-modules-extra-6.12.0-55.el10.x86_64"


@pytest.fixture
def host(tmp_path, monkeypatch):
    """A host whose PATH has only stand-ins and basic tools. `calls` returns the commands that have succeeded."""
    for name in ("sh", "env", "seq", "timeout"):
        (tmp_path / name).symlink_to(f"/usr/bin/{name}")
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.chdir(tmp_path)

    def add(name, script=""):
        (tmp_path / name).write_text(f'#!/bin/sh\n{script}\necho {name} "$@" >>calls\n')
        (tmp_path / name).chmod(0o755)

    def run(command):
        result = subprocess.run(["sh", "-c", command], capture_output=True, text=True, check=False)
        return CommandResult(result.returncode, result.stdout, result.stderr)

    for name in ("systemctl", "dpkg", "docker", "sleep"):
        add(name)
    machine = Machine(SimpleNamespace(run=run, target="h1"))
    return SimpleNamespace(add=add, machine=machine, calls=lambda: (tmp_path / "calls").read_text().splitlines())


def lacking(package):
    return f'case "$*" in *{package}*) echo "Error: Unable to find a match: {package}" >&2; exit 1 ;; esac'


def test_an_optional_package_that_the_distribution_lacks_is_skipped(host, capsys):
    host.add("dnf", lacking("btrfs-progs"))
    install_packages(host.machine, plan_packages(AMAZON, {}))
    assert host.calls() == [
        "dnf install -y docker nftables",
        "dnf install -y wireguard-tools",
        "systemctl enable --now docker",
    ]
    assert capsys.readouterr().err.endswith("which cannot be installed: btrfs-progs\n")


def test_a_missing_required_package_is_an_error_whose_command_omits_the_optional_ones(host):
    host.add("dnf", lacking("nftables"))
    with pytest.raises(StartupError, match="Unable to find a match: nftables") as raised:
        install_packages(host.machine, plan_packages(AMAZON, {}))
    assert "`dnf install -y docker nftables`" in raised.value.hint


def test_one_run_of_apt_installs_docker_with_buildx_and_wireguard(host):
    host.add("apt-get")
    install_packages(host.machine, plan_packages(DEBIAN, {}))
    (command,) = (call for call in host.calls() if call.startswith("apt-get install"))
    assert command.endswith(" docker.io ca-certificates nftables wireguard-tools btrfs-progs docker-buildx")


def test_a_kernel_without_wireguard_gets_the_userspace_program():
    plan = plan_packages(Survey(programs=["apt-get", "wg", "dockerd"], has_wireguard=False, has_btrfs=False), {})
    assert plan.optional == ("wireguard-go",)


@pytest.mark.parametrize("installer", ["cluster create", "agent install"])
def test_the_package_lists_are_updated_after_their_lock_is_released(host, installer):
    host.add("apt-get", "[ -e released ] || { : >released; echo 'E: Could not get lock'; exit 100; }")
    if installer == "cluster create":
        install_packages(host.machine, plan_packages(DEBIAN, {}))
    else:
        host_packages.install_packages(("wireguard-tools",), lambda: True, "", Progress())
    assert host.calls()[:2] == ["sleep 3", "apt-get update -qq"]


def test_rhel_10_gets_the_modules_that_docker_needs(host):
    with pytest.raises(StartupError) as raised:
        plan_packages(Survey(programs=["dnf"], **ROCKY_10), {})
    assert raised.value.hint.startswith(f"install the package {MODULES} and Docker Engine")
    programs = ["dnf", "dockerd", "nft", "ip", "wg"]
    plan = plan_packages(Survey(programs=programs, docker_unit=["failed", "enabled"], **ROCKY_10), {})
    assert plan.commands == [f"dnf install -y {MODULES}", "systemctl enable --now docker"]
    host.add("dnf", lacking(MODULES))
    host.add("systemctl", "exit 1")
    with pytest.raises(StartupError, match="cannot start Docker") as raised:
        install_packages(host.machine, plan)
    assert f"Docker needs the package {MODULES}" in raised.value.hint


@pytest.mark.parametrize(("files", "waits"), [([], False), (["status"], True), (["status", "result"], False)])
def test_a_booting_host_is_surveyed_again_after_cloud_init(host, tmp_path, monkeypatch, files, waits):
    def read(path):
        file = tmp_path / path.removeprefix("/run/cloud-init/").lstrip("/")
        return file.read_text() if file.exists() else ""

    for name in files:
        (tmp_path / f"{name}.json").write_text("{}")
    monkeypatch.setattr(probe, "_read", read)
    monkeypatch.setattr(probe, "_run", lambda *command: "")
    monkeypatch.setattr(probe, "_PATH", str(tmp_path))
    monkeypatch.setattr(survey, "run_probe", lambda machine, function, *arguments: function(*arguments))
    host.add("cloud-init", '[ "$*" = "status --wait" ] && echo {} >result.json && /bin/cp dpkg dockerd; exit 2')
    assert ("dockerd" in survey.survey_booted_host(host.machine).programs) == waits
