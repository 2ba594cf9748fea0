"""The host's side of `cloudless upgrade`. The module runs in the environment that the services switch to.

A fenced task stops if its agent is away for too long, and the fence is never extended for an upgrade. The service's
modules are therefore loaded once while the old process still runs. This fills the page cache, proves that the new build
loads, and shows whether the host is currently fast enough for the restart.
"""

from __future__ import annotations

import math
import subprocess
import sys
import time
from pathlib import Path

import click

from cloudless.cli.install.environments import activate, remove_unused
from cloudless.cli.install.installer import Installer
from cloudless.cli.install.options import InstallOptions
from cloudless.cli.install.service_paths import AGENT, COORDINATOR, Layout
from cloudless.errors import CloudlessError, StartupError, Unavailable

LEASE_AGE_MAX_S = 5.0
"""The part of a fence's duration that can already have elapsed when a healthy agent stops."""
RESTART_PER_LOAD = 4.0
"""The estimated duration of a restart, as a multiple of the time that the service's modules take to load."""
LOAD_ATTEMPTS_MAX = 10
_MODULES = {COORDINATOR: "cloudless.coordinator.main", AGENT: "cloudless.agent.runtime"}


@click.group()
def main() -> None:
    """Switch the services of this host to the environment of this interpreter."""


@main.command("current")
def print_current_roles() -> None:
    """Print the roles whose services have already been restarted with this build."""
    for role in _MODULES:
        if not Installer(Layout()).needs_restart(role):
            click.echo(role)


@main.command("switch")
@click.argument("role")
@click.argument("fence_s", type=float, default=math.inf)
def switch_service(role: str, fence_s: float) -> None:
    """Restart a service with this build. FENCE_S is the shortest fence that depends on the service."""
    try:
        _require_fast_restart(role, fence_s)
        activate(Path(sys.prefix))
        Installer(Layout()).install(InstallOptions(role=role))
    except CloudlessError as error:
        sys.exit(f"error: {error.message}" + (f"\nhint: {error.hint}" if error.hint else ""))
    remove_unused(Path(sys.prefix))


def _require_fast_restart(role: str, fence_s: float) -> None:
    allowed_s = max(0.0, fence_s - LEASE_AGE_MAX_S)
    for _ in range(LOAD_ATTEMPTS_MAX):
        if (restart_s := RESTART_PER_LOAD * _measure_load_s(role)) <= allowed_s:
            if fence_s < math.inf:
                click.echo(f"the restart should take {restart_s:.0f} s, and the fence allows {allowed_s:.0f} s")
            return
    raise Unavailable(
        f"the {role} was not restarted, because that would take about {restart_s:.0f} s on this host, and the fence "
        f"of a protected volume or `stopAfter` can stop a task after {allowed_s:.0f} s",
        hint="try again when the host is less busy, or add --allow-task-restart",
    )


def _measure_load_s(role: str) -> float:
    started_s = time.monotonic()
    command = [sys.executable, "-I", "-c", f"import os, {_MODULES[role]}; os._exit(0)"]
    result = subprocess.run(command, capture_output=True, text=True, errors="replace", check=False)
    if result.returncode:
        reason = result.stderr.strip().rpartition("\n")[2] or f"exit code {result.returncode}"
        raise StartupError(f"the {role} was not restarted, because the new version does not load: {reason}")
    return time.monotonic() - started_s


if __name__ == "__main__":
    main()
