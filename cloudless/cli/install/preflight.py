"""Safety checks that run before a service is installed or a coordinator is restarted.

The start check uses the same rules as `cluster doctor --preflight`.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Mapping
from dataclasses import replace
from pathlib import Path

import click

from cloudless.adapters.docker import Engine, EngineLimits
from cloudless.adapters.docker.engine_features import EngineFeatures
from cloudless.adapters.etcd_process.pidfile import find_orphan
from cloudless.cli.doctor.host_facts import AGENT, COORDINATOR, gather_host
from cloudless.cli.install.readiness import open_client
from cloudless.client.operations.cluster.members import list_members
from cloudless.core.monitoring.doctor import Facts, Severity, diagnose
from cloudless.core.tasks.docker_snap import SNAP_DATA_DIR, SNAP_FIX, SNAP_PROBLEM, is_visible_to_snap
from cloudless.errors import BadSettings, CloudlessError, FieldViolation, Unavailable
from cloudless.settings import AgentSettings, CoordinatorSettings

SAFE_RESTART_TIMEOUT_S = 30.0
"""The time within which the other coordinators detect that a restarted coordinator is available again."""
POLL_INTERVAL_S = 0.5
DOCKER_TIMEOUT_S = 5.0


def run_preflight_checks(settings: CoordinatorSettings | AgentSettings, environ: Mapping[str, str]) -> None:
    """Run the preflight checks and print any warnings. Raises BadSettings with all problems that prevent a start."""
    role = COORDINATOR if isinstance(settings, CoordinatorSettings) else AGENT
    problems = []
    # The service has its own open file limit, so this process's limit is irrelevant. The firewall warning has already
    # been printed.
    host = replace(gather_host(role, environ), open_files_max=0, firewall_cures=())
    for finding in diagnose(Facts(host=host)):
        if finding.code == "port-taken" and _is_own_orphaned_etcd(settings, finding.says):
            continue
        if finding.code == "no-identity" and not _has_bootstrap_file(settings):
            continue  # The next installation step creates the identity.
        if finding.severity is Severity.TROUBLE:
            problems.append(FieldViolation("", f"{finding.says}; {finding.cure}"))
        elif finding.severity is Severity.WARNING:
            click.echo(f"warning: {finding.says}; {finding.cure}", err=True)
    if problems:
        raise BadSettings(problems)


def warn_about_docker_snap(settings: CoordinatorSettings | AgentSettings) -> None:
    if isinstance(settings, AgentSettings) and _uses_docker_snap(settings):
        click.echo(f"warning: {SNAP_PROBLEM}; {SNAP_FIX}", err=True)


def _uses_docker_snap(settings: AgentSettings) -> bool:
    """Return whether the agent would use a Docker snap that cannot see the agent's data directory.

    The engine is queried because a second Docker installation may own the socket. If no engine responds, the agent
    reports the snap later as a node condition.
    """
    if settings.docker == "false" or is_visible_to_snap(str(settings.data_dir)) or not Path(SNAP_DATA_DIR).exists():
        return False
    features = EngineFeatures(Engine(settings.docker_host, EngineLimits(call_timeout_s=DOCKER_TIMEOUT_S)))
    try:
        return asyncio.run(features.describe()).snap
    except CloudlessError:
        return False


def _has_bootstrap_file(settings: CoordinatorSettings | AgentSettings) -> bool:
    return isinstance(settings, CoordinatorSettings) and settings.bootstrap_file is not None


def _is_own_orphaned_etcd(settings: CoordinatorSettings | AgentSettings, owner: str) -> bool:
    """Return whether a port is used by this coordinator's own orphaned etcd process.

    The coordinator adopts that process when it starts.
    """
    if not isinstance(settings, CoordinatorSettings) or not (settings.data_dir / "etcd.pid").exists():
        return False
    orphan = find_orphan(settings.data_dir / "etcd.pid", str(settings.data_dir / "etcd"))
    return orphan is not None and f"pid {orphan.pid} " in owner


def wait_for_safe_restart(settings: CoordinatorSettings, report: Callable[[str], None]) -> None:
    """Wait until this coordinator can restart without causing a loss of quorum.

    Another coordinator may still be unhealthy because it has just restarted. Raises Unavailable on timeout.
    """
    deadline_s = time.monotonic() + SAFE_RESTART_TIMEOUT_S
    while True:
        try:
            return require_safe_restart(settings)
        except Unavailable as error:
            if time.monotonic() > deadline_s:
                raise
            report(error.message)
        time.sleep(POLL_INTERVAL_S)


def require_safe_restart(settings: CoordinatorSettings) -> None:
    """Raise Unavailable if restarting this coordinator would cause a loss of quorum.

    The check applies only to clusters with at least three voters. If the member list cannot be read, the restart is
    allowed, because the coordinator is already failing and a restart may fix it.
    """
    try:
        with open_client(settings) as client:
            voters = [member for member in list_members(client).members if not member.learner]
    except CloudlessError:
        return
    others = [member for member in voters if member.name != settings.node_id]
    unhealthy = [member.name for member in others if member.health != "healthy"]
    if len(voters) >= 3 and len(others) - len(unhealthy) <= len(voters) // 2:
        raise Unavailable(
            f"the cluster would lose its quorum if coordinator {settings.node_id} restarted, because these "
            f"coordinators are not healthy: {', '.join(unhealthy)}",
            hint="check `cloudless cluster members`, and run this command again when the other coordinators "
            "are healthy",
        )
