"""Install the distribution's packages that an agent needs."""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Callable

import click

from cloudless.adapters.btrfs.support import has_kernel_support, has_programs
from cloudless.cli.install.host_package_commands import (
    INSTALL_COMMANDS,
    NO_BTRFS,
    UNATTENDED,
    UPDATE_APT,
    build_install_command,
    summarize_failure,
)
from cloudless.cli.output.progress import Progress
from cloudless.core.network.kernel.host_network import is_loopback
from cloudless.errors import StartupError
from cloudless.settings import AgentSettings

INSTALL_TIMEOUT_S = 300.0


def install_packages(
    packages: tuple[str, ...],
    is_installed: Callable[[], bool],
    consequence: str,
    progress: Progress,
    *,
    needs_restart: bool = False,
) -> bool:
    """Install packages, given by their Debian names. On failure, warn about the `consequence` and return False."""
    try:
        with progress.step(f"install {packages[0]}"):
            _install(packages, is_installed)
    except StartupError as error:
        fix = f"{error.hint}, then restart the agent" if needs_restart else error.hint
        click.echo(
            f"warning: cannot install {packages[0]} ({error.message}), so {consequence}. To fix this, {fix}",
            err=True,
        )
        return False
    return True


def install_btrfs_tools(settings: AgentSettings, progress: Progress) -> None:
    """Install btrfs-progs if the node could use it. A running agent detects it, and a failure only prints a warning."""
    if is_loopback(settings.advertise_address or settings.listen_address):
        return
    if not has_kernel_support():
        click.echo(f"warning: {NO_BTRFS}", err=True)
    elif not has_programs():
        install_packages(("btrfs-progs",), has_programs, "this node cannot use standbys", progress)


def warn_about_missing_docker(settings: AgentSettings) -> None:
    socket_path = settings.docker_host.removeprefix("unix://")
    if settings.docker != "false" and socket_path.startswith("/") and not os.path.exists(socket_path):
        click.echo(
            "warning: Docker is not running on this host, so the node cannot run containers. Install and start Docker, "
            "or run `cloudless node add --prepare HOST` on your machine",
            err=True,
        )


def _install(packages: tuple[str, ...], is_installed: Callable[[], bool]) -> None:
    program = next(filter(shutil.which, INSTALL_COMMANDS), None)
    if program is None:
        raise StartupError("no supported package manager was found", hint=f"install {' and '.join(packages)}")
    command = build_install_command(program, packages)
    output = (_run(["/bin/sh", "-c", UPDATE_APT]) if program == "apt-get" else "") + _run(command.split())
    if not is_installed():
        raise StartupError(summarize_failure(output), hint=f"run `{command}`")


def _run(command: list[str]) -> str:
    environ = {**os.environ, **UNATTENDED}
    try:
        result = subprocess.run(
            command, input=b"", capture_output=True, timeout=INSTALL_TIMEOUT_S, env=environ, check=False
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        return f"error: {error}\n"
    return (result.stdout + result.stderr).decode(errors="replace")
