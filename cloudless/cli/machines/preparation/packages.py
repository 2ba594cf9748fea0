"""Install Docker and the other packages that a node needs, from the host's distribution.

An existing Docker engine is never replaced or restarted, whatever its source is.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Mapping
from dataclasses import dataclass
from functools import partial

from cloudless.cli.install.host_package_commands import (
    INSTALL_COMMANDS,
    UNATTENDED,
    UPDATE_APT,
    WIREGUARD_PACKAGES,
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
_WITHOUT_BUILDX_PACKAGE = ("amzn", "bookworm")
"""The distributions and releases whose Docker package can use BuildKit by itself."""
_EXTRA_MODULES = "kernel-modules-extra"
_SKIPPED = "cloudless-skipped:"
# Since Debian 13, the `docker` command is a package of its own. Only people need it.
_ADD_DOCKER_CLI = f"command -v docker || {build_install_command('apt-get', ['docker-cli'])} || true"


@dataclass(frozen=True, slots=True)
class PackagePlan:
    """The missing packages of a host. `program` is its package manager.

    The node can run without the `optional` packages, so they are skipped if they cannot be installed.
    """

    program: str = ""
    required: tuple[str, ...] = ()
    starts_docker: bool = False
    optional: tuple[str, ...] = ()

    @property
    def names(self) -> tuple[str, ...]:
        return self.required + self.optional

    @property
    def commands(self) -> list[str]:
        install = [build_install_command(self.program, self.names)] if self.names else []
        return install + [START_DOCKER] * self.starts_docker


def plan_packages(survey: Survey, settings: Mapping[str, str]) -> PackagePlan:
    """Select the packages for an agent with these settings. Raises StartupError if they are unavailable."""
    program = next((name for name in INSTALL_COMMANDS if name in survey.programs), "")
    uses_network = not _is_disabled(settings, "SERVICE_NETWORK")
    needed = {"nft": "nftables", "ip": "iproute2"} if uses_network else {}
    names = [package for command, package in needed.items() if command not in survey.programs]
    optional = _list_wireguard_packages(survey) if uses_network else []
    if survey.has_btrfs and "mkfs.btrfs" not in survey.programs:
        optional.append("btrfs-progs")
    uses_docker = not _is_disabled(settings, "DOCKER_ENABLED") and not settings.get("CLOUDLESS_DOCKER_HOST")
    has_docker = "dockerd" in survey.programs or survey.has_docker_socket or survey.has_docker_snap
    if uses_docker and not has_docker:
        names = _list_docker_packages(survey, program) + names
        if {survey.distribution, survey.codename}.isdisjoint(_WITHOUT_BUILDX_PACKAGE):
            optional.append("docker-buildx")
    if names and not program:
        raise StartupError("the host has no supported package manager", hint=f"install {', '.join(names)} manually")
    states = survey.docker_unit
    is_stopped = "disabled" in states or ("enabled" in states and "active" not in states)
    starts_docker = uses_docker and not survey.has_docker_snap and (is_stopped or not has_docker)
    if starts_docker:
        optional += _list_module_packages(survey)
    return PackagePlan(program, tuple(names), starts_docker, tuple(optional) if program else ())


def install_packages(machine: Machine, plan: PackagePlan) -> None:
    """Carry out a plan. Raises StartupError with the package manager's reason."""
    if plan.names:
        machine.report(f"installing {', '.join(plan.names)}")
        # The output is collected on the host, so that a lost connection does not interrupt the package manager.
        script = 'output=$(sh -ec "$1" 2>&1); code=$?; echo "$output"; exit $code'
        environ = (f"{name}={value}" for name, value in UNATTENDED.items())
        result = machine.ssh.run(machine.as_root(["env", *environ, "sh", "-c", script, "sh", _build_script(plan)]))
        if result.code:
            command = build_install_command(plan.program, plan.required or plan.optional)
            raise StartupError(
                f"cannot install the packages: {summarize_failure(result.out + result.err)}",
                hint=f"check the package sources of the host by running `{command}` there",
            )
        if skipped := re.findall(rf"^{_SKIPPED}(\S+)", result.out, re.MULTILINE):
            machine.skipped_packages = tuple(skipped)
            machine.report(_describe_skipped(skipped))
    if plan.starts_docker and (result := machine.ssh.run(machine.as_root(shlex.split(START_DOCKER)))).code:
        hint = "run `journalctl -u docker` on the host"
        for package in (name for name in plan.optional if name.startswith(_EXTRA_MODULES)):
            hint += f". Docker needs the package {package}, or a reboot into a newer kernel with {_EXTRA_MODULES}"
        raise StartupError(f"cannot start Docker: {' '.join(result.err.split())}", hint=hint)


def _describe_skipped(names: list[str]) -> str:
    text = f"continuing without these optional packages, which cannot be installed: {', '.join(names)}"
    if wireguard := sorted(WIREGUARD_PACKAGES.intersection(names)):
        text += f". A cluster with several nodes needs {' and '.join(wireguard)} to encrypt its traffic"
    return text


def _build_script(plan: PackagePlan) -> str:
    """A package manager rejects the whole command if it lacks one package, so the fallback installs them separately."""
    install = partial(build_install_command, plan.program)
    steps = [UPDATE_APT, "dpkg --configure -a || true"] if plan.program == "apt-get" else []
    if plan.optional:
        separately = [install(plan.required)] if plan.required else []
        separately += [f"{install([name])} || printf '\\n%s\\n' {_SKIPPED}{name}" for name in plan.optional]
        steps += [f"if ! {install(plan.names)} >/dev/null 2>&1; then", *separately, "fi"]
    else:
        steps.append(install(plan.required))
    if "docker.io" in plan.required:
        steps.append(_ADD_DOCKER_CLI)
    return "\n".join(steps)


def _list_wireguard_packages(survey: Survey) -> list[str]:
    has_tunnels = survey.has_wireguard or "wireguard-go" in survey.programs or "wireguard" in survey.programs
    found = {"wireguard-tools": "wg" in survey.programs, "wireguard-go": has_tunnels}
    return [package for package, is_present in found.items() if not is_present]


def _list_module_packages(survey: Survey) -> list[str]:
    """RHEL 10 has moved modules that Docker needs into a package. Without a version, dnf selects the newest kernel."""
    return [f"{_EXTRA_MODULES}-{survey.kernel}"] if survey.lacks_addrtype and "dnf" in survey.programs else []


def _list_docker_packages(survey: Survey, program: str) -> list[str]:
    package = _DOCKER_PACKAGES.get(survey.distribution) or _DOCKER_PACKAGES.get(program)
    if package is None:
        modules = "".join(f"the package {name} and " for name in _list_module_packages(survey))
        raise StartupError(
            f"the host has no Docker, and cloudless knows no package for {survey.distribution or 'its distribution'}",
            hint=f"install {modules}Docker Engine as described at https://docs.docker.com/engine/install/, or add "
            "--set DOCKER_ENABLED=false to run only processes",
        )
    if program != "apt-get":
        return [package]
    # The package only recommends these, but Docker cannot pull images or start containers without them.
    lacks_parser = survey.has_apparmor and "apparmor_parser" not in survey.programs
    return [package, "ca-certificates", *["apparmor"] * lacks_parser]


def _is_disabled(settings: Mapping[str, str], name: str) -> bool:
    return settings.get(f"CLOUDLESS_{name}", "").lower() in ("false", "no", "off", "0")
