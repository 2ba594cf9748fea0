"""Install the distribution's packages that an agent needs."""

from __future__ import annotations

import os
import shutil
import subprocess
from contextlib import suppress

import click

from cloudless.adapters.btrfs.support import has_kernel_support, has_programs
from cloudless.cli.output.progress import Progress
from cloudless.core.network.kernel.host_network import is_loopback
from cloudless.settings import AgentSettings

INSTALL_TIMEOUT_S = 300.0
_COMMANDS = {
    "apt-get": "apt-get install -y -qq --no-install-recommends --no-upgrade -o DPkg::Lock::Timeout=60",
    "dnf": "dnf install -y",
    "zypper": "zypper --non-interactive install",
    "pacman": "pacman -S --needed --noconfirm",
    "apk": "apk add",
}
_PACKAGE_NAMES = {("dnf", "iproute2"): "iproute", ("zypper", "btrfs-progs"): "btrfsprogs"}


def install_packages(*packages: str) -> str:
    """Try to install packages, given by their Debian names. Return an instruction for installing them manually."""
    program = next(filter(shutil.which, _COMMANDS), None)
    if program is None:
        return f"install {' and '.join(packages)}"
    if program == "apt-get":
        _run_quietly("apt-get update -qq")
    command = " ".join((_COMMANDS[program], *(_PACKAGE_NAMES.get((program, name), name) for name in packages)))
    _run_quietly(command)
    return f"run `{command}`"


def install_btrfs_tools(settings: AgentSettings, progress: Progress) -> None:
    """Install btrfs-progs if the node could use it. A running agent detects it, and a failure only prints a warning."""
    if is_loopback(settings.advertise_address or settings.listen_address) or has_programs() or not has_kernel_support():
        return
    with progress.step("install btrfs-progs"):
        hint = install_packages("btrfs-progs")
    if not has_programs():
        click.echo(
            f"warning: cannot install btrfs-progs, so this node cannot store protected volumes. To fix this, {hint}",
            err=True,
        )


def _run_quietly(command: str) -> None:
    environ = {**os.environ, "DEBIAN_FRONTEND": "noninteractive"}
    with suppress(OSError, subprocess.TimeoutExpired):
        subprocess.run(
            command.split(), input=b"", capture_output=True, timeout=INSTALL_TIMEOUT_S, env=environ, check=False
        )
