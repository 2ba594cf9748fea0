"""The host's side of `cloudless upgrade`. The module runs in the environment that the services switch to.

A fenced task stops if its agent is away for too long, and the fence is never extended for an upgrade. The service's
modules are therefore loaded once while the old process still runs. This fills the page cache, proves that the new build
loads, and shows whether the host is currently fast enough for the restart.

A service that fails is rolled back if the caller permits it. For the fence, a rollback is just another restart: the
watchdog enforces the deadlines throughout.
"""

from __future__ import annotations

import math
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path

import click

from cloudless.adapters.caddy.update_request import UpdateMethod, UpdateOutcome
from cloudless.cli.install import readiness
from cloudless.cli.install.environments import activate, remove_unused
from cloudless.cli.install.installer import Installer
from cloudless.cli.install.options import InstallOptions
from cloudless.cli.install.preflight import wait_for_safe_restart
from cloudless.cli.install.program_updates import CaddyUpdate, EtcdUpdate
from cloudless.cli.install.service_paths import AGENT, COORDINATOR, Layout, unit_name
from cloudless.cli.install.service_rollback import OldService, prepare_rollback, roll_back
from cloudless.cli.install.systemd import Systemd
from cloudless.cli.install.systemd_unit import CPU_WEIGHT
from cloudless.errors import CloudlessError, StartupError, Unavailable

LEASE_AGE_MAX_S = 5.0
"""The part of a fence's duration that can already have elapsed when a healthy agent stops."""
RESTART_PER_LOAD = 4.0
"""The estimated duration of a restart, as a multiple of the time that the service's modules take to load."""
LOAD_ATTEMPTS_MAX = 5
FENCED_STOP_S = 2.0
"""How long an agent may take to exit while a fence is running out. It recovers from a kill as from a crash."""
STABLE_S = 5.0
"""How long a new service must keep running after it has joined the cluster."""
_WITH_SERVICE_WEIGHT = ("systemd-run", "--scope", "--quiet", "--collect", f"--property=CPUWeight={CPU_WEIGHT}")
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
@click.option("--rollback/--no-rollback", help="Whether the old build can read the data that this build writes.")
def switch_service(role: str, fence_s: float, rollback: bool) -> None:
    """Restart a service with this build. FENCE_S is the shortest fence that depends on the service."""
    try:
        _require_fast_restart(role, fence_s)
        with prepare_rollback(Layout(), Path(sys.prefix)) as old_services:
            _switch(role, fence_s, old_services, rollback=rollback)
    except OSError as error:
        sys.exit(f"error: cannot switch the {role}: {error}")
    except CloudlessError as error:
        sys.exit(f"error: {error.message}" + (f"\nhint: {error.hint}" if error.hint else ""))
    remove_unused(Path(sys.prefix))


@main.command("outdated")
def print_outdated_roles() -> None:
    """Print the roles whose etcd or Caddy can be updated. Nothing is downloaded."""
    layout = Layout()
    if layout.unit_file(COORDINATOR).exists() and EtcdUpdate(layout).is_pending():
        click.echo(COORDINATOR)
    if layout.unit_file(AGENT).exists() and CaddyUpdate(layout).is_pending():
        click.echo(AGENT)


@main.command("update")
@click.argument("role")
@click.argument("fence_s", type=float)
@click.argument("method", type=UpdateMethod)
def update_program(role: str, fence_s: float, method: UpdateMethod) -> None:
    """Update the etcd of the coordinator or the Caddy of the agent. The last line of the output is the outcome."""
    try:
        outcome, message = _update_etcd(fence_s) if role == COORDINATOR else CaddyUpdate(Layout()).run(method)
    except (CloudlessError, OSError) as error:
        outcome, message = UpdateOutcome.FAILED, str(error)
    prefix = {UpdateOutcome.UPDATED: "", UpdateOutcome.FAILED: "error: "}.get(outcome, "warning: ")
    click.echo(f"{prefix}{message}")
    click.echo(outcome)


def _update_etcd(fence_s: float) -> tuple[UpdateOutcome, str]:
    layout = Layout()
    update = EtcdUpdate(layout)

    def check() -> None:
        _require_fast_restart(COORDINATOR, fence_s)
        wait_for_safe_restart(update.settings, lambda status: None)

    def restart() -> None:
        Installer(layout, failures_max=1).restart(COORDINATOR, unit_changed=False)

    return update.run(check, restart)


def _switch(role: str, fence_s: float, old_services: dict[str, OldService], *, rollback: bool) -> None:
    layout = Layout()
    service = readiness.Service(Systemd(layout.booted), unit_name(role))
    # A fence leaves no time for a second attempt.
    is_urgent = rollback and role in old_services and fence_s < math.inf
    failures_max = 1 if is_urgent else readiness.FAILURES_MAX
    stop_timeout_s = FENCED_STOP_S if role == AGENT and fence_s < math.inf else None
    activate(Path(sys.prefix))
    try:
        Installer(layout, failures_max=failures_max, stop_timeout_s=stop_timeout_s).install(InstallOptions(role=role))
        readiness.require_stable(service, STABLE_S)
    except Exception as error:
        if role not in old_services or service.read_state().pid == old_services[role].pid:
            raise
        if rollback:
            outcome = _try_rollback(layout, role, old_services)
        else:
            outcome = f"The {role} was not rolled back, because its old version is below the cluster's feature level."
        failure = error if isinstance(error, CloudlessError) else StartupError(f"{type(error).__name__}: {error}")
        raise StartupError(f"{failure.message}\n{outcome}", hint=failure.hint) from error


def _try_rollback(layout: Layout, role: str, old_services: dict[str, OldService]) -> str:
    """Roll back a service, and describe the outcome."""
    click.echo(f"the new {role} has failed; rolling back")
    try:
        roll_back(Installer(layout), role, old_services)
    except (CloudlessError, OSError) as error:
        return f"The rollback also failed: {error}"
    return f"The {role} was rolled back, and runs its old version again."


def _require_fast_restart(role: str, fence_s: float) -> None:
    allowed_s = max(0.0, fence_s - LEASE_AGE_MAX_S)
    for attempt in range(1, LOAD_ATTEMPTS_MAX + 1):
        # The service's own weight gives the best estimate on a busy host, but slows the tasks, so it is used last.
        wrapper = _find_weight_wrapper() if attempt == LOAD_ATTEMPTS_MAX else ()
        if (restart_s := RESTART_PER_LOAD * _measure_load_s(role, wrapper)) <= allowed_s:
            if fence_s < math.inf:
                click.echo(f"the restart should take {restart_s:.0f} s, and the fence allows {allowed_s:.0f} s")
            return
    raise Unavailable(
        f"the {role} was not restarted, because that would take about {restart_s:.1f} s on this host, and the fence "
        f"of a volume or `stopAfter` can stop a task after {allowed_s:g} s",
        hint="the cluster keeps working with both versions. Try again when the host is less busy, or run `cloudless "
        "upgrade --allow-task-restart` to accept that the fenced tasks may restart",
    )


def _find_weight_wrapper() -> Sequence[str]:
    """Return the command prefix that gives a program the service's CPU weight, if this host supports it."""
    try:
        subprocess.run([*_WITH_SERVICE_WEIGHT, "true"], capture_output=True, check=True)
    except (OSError, subprocess.CalledProcessError):
        return ()
    return _WITH_SERVICE_WEIGHT


def _measure_load_s(role: str, wrapper: Sequence[str]) -> float:
    started_s = time.monotonic()
    script = f"import gc, os; gc.disable(); import {_MODULES[role]}; os._exit(0)"
    command = [*wrapper, sys.executable, "-I", "-c", script]
    result = subprocess.run(command, capture_output=True, text=True, errors="replace", check=False)
    if result.returncode:
        reason = result.stderr.strip().rpartition("\n")[2] or f"exit code {result.returncode}"
        raise StartupError(f"the {role} was not restarted, because the new version does not load: {reason}")
    return time.monotonic() - started_s


if __name__ == "__main__":
    main()
