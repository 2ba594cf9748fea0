"""Install Docker and the other packages that a node needs, from the host's distribution.

An existing Docker engine is never replaced or restarted, whatever its source is.
"""

from __future__ import annotations

import shlex
from collections.abc import Mapping
from dataclasses import dataclass

from cloudless.cli.install.host_package_commands import (
    INSTALL_COMMANDS,
    UNATTENDED,
    build_install_command,
    summarize_failure,
)
from cloudless.cli.machines.preparation.survey import Survey
from cloudless.cli.machines.remote_host import Machine
from cloudless.errors import StartupError

START_DOCKER = "systemctl enable --now docker"
_DOCKER_PACKAGES = {
    "apt-get": "docker.io",
    "zypper": "docker",
    "pacman": "docker",
    "fedora": "moby-engine",
    "amzn": "docker",
}
"""The package by package manager or distribution. RHEL and its rebuilds have none."""
# On a new server, an automatic update often holds the lock, and `apt-get update` has no option to wait for it.
_UPDATE_APT = """for attempt in $(seq 60); do
  output=$(apt-get update -qq 2>&1) && break
  case $output in *"Could not get lock"*) sleep 3 ;; *) break ;; esac
done
echo "$output"
dpkg --configure -a || true"""
# Since Debian 13, the `docker` command is a package of its own. Only people need it.
_ADD_DOCKER_CLI = f"command -v docker || {build_install_command('apt-get', ['docker-cli'])} || true"


@dataclass(frozen=True, slots=True)
class PackagePlan:
    """The missing packages of a host. `program` is its package manager."""

    program: str = ""
    names: tuple[str, ...] = ()
    starts_docker: bool = False

    @property
    def commands(self) -> list[str]:
        install = [build_install_command(self.program, self.names)] if self.names else []
        return install + [START_DOCKER] * self.starts_docker


def plan_packages(survey: Survey, settings: Mapping[str, str]) -> PackagePlan:
    """Select the packages for an agent with these settings. Raises StartupError if they are unavailable."""
    program = next((name for name in INSTALL_COMMANDS if name in survey.programs), "")
    needed = {} if _is_disabled(settings, "SERVICE_NETWORK") else {"nft": "nftables", "ip": "iproute2"}
    if survey.has_btrfs:
        needed["mkfs.btrfs"] = "btrfs-progs"
    names = [package for command, package in needed.items() if command not in survey.programs]
    uses_docker = not _is_disabled(settings, "DOCKER_ENABLED") and not settings.get("CLOUDLESS_DOCKER_HOST")
    has_docker = "dockerd" in survey.programs or survey.has_docker_socket or survey.has_docker_snap
    if uses_docker and not has_docker:
        names = _list_docker_packages(survey, program) + names
    if names and not program:
        raise StartupError("the host has no supported package manager", hint=f"install {', '.join(names)} manually")
    states = survey.docker_unit
    is_stopped = "disabled" in states or ("enabled" in states and "active" not in states)
    starts_docker = uses_docker and not survey.has_docker_snap and (is_stopped or not has_docker)
    return PackagePlan(program, tuple(names), starts_docker)


def install_packages(machine: Machine, plan: PackagePlan) -> None:
    """Carry out a plan. Raises StartupError with the package manager's reason."""
    if plan.names:
        machine.report(f"installing {', '.join(plan.names)}")
        command = build_install_command(plan.program, plan.names)
        steps = (
            [_UPDATE_APT] * (plan.program == "apt-get") + [command] + [_ADD_DOCKER_CLI] * ("docker.io" in plan.names)
        )
        # The output is collected on the host, so that a lost connection does not interrupt the package manager.
        script = 'output=$(sh -ec "$1" 2>&1); code=$?; echo "$output"; exit $code'
        environ = (f"{name}={value}" for name, value in UNATTENDED.items())
        result = machine.ssh.run(machine.as_root(["env", *environ, "sh", "-c", script, "sh", "\n".join(steps)]))
        if result.code:
            raise StartupError(
                f"cannot install the packages: {summarize_failure(result.out + result.err)}",
                hint=f"check the package sources of the host by running `{command}` there",
            )
    if plan.starts_docker and (result := machine.ssh.run(machine.as_root(shlex.split(START_DOCKER)))).code:
        raise StartupError(
            f"cannot start Docker: {' '.join(result.err.split())}", hint="run `journalctl -u docker` on the host"
        )


def _list_docker_packages(survey: Survey, program: str) -> list[str]:
    package = _DOCKER_PACKAGES.get(survey.distribution) or _DOCKER_PACKAGES.get(program)
    if package is None:
        raise StartupError(
            f"the host has no Docker, and cloudless knows no package for {survey.distribution or 'its distribution'}",
            hint="install Docker Engine as described at https://docs.docker.com/engine/install/, or add "
            "--set DOCKER_ENABLED=false to run only processes",
        )
    if program != "apt-get":
        return [package]
    # The package only recommends these, but Docker cannot pull images or start containers without them.
    lacks_parser = survey.has_apparmor and "apparmor_parser" not in survey.programs
    return [package, "ca-certificates", *["apparmor"] * lacks_parser]


def _is_disabled(settings: Mapping[str, str], name: str) -> bool:
    return settings.get(f"CLOUDLESS_{name}", "").lower() in ("false", "no", "off", "0")
