"""Whether a service may be started here, as `cluster doctor --preflight` judges it, or restarted now."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping
from dataclasses import replace

import click

from cloudless.adapters.etcd_process.pidfile import find_orphan
from cloudless.cli.client.methods import LIST_MEMBERS
from cloudless.cli.doctor.host import AGENT, COORDINATOR, gather_host
from cloudless.cli.install.joining import open_client
from cloudless.core.diagnosis import Facts, Severity, diagnose
from cloudless.errors import BadSettings, CloudlessError, Problem, Unavailable
from cloudless.rpc.v1.cluster_pb2 import ListMembersRequest
from cloudless.settings import AgentSettings, CoordinatorSettings

SPARE_S = 30.0
"""The others have noticed by then that a coordinator is back."""
PAUSE_S = 0.5


def require_fit(settings: CoordinatorSettings | AgentSettings, environ: Mapping[str, str]) -> None:
    """Print what may go wrong. Raises BadSettings with all that will."""
    role = COORDINATOR if isinstance(settings, CoordinatorSettings) else AGENT
    problems = []
    # The service has its own limit of open files, whatever that of this process is. The firewall was told of.
    host = replace(gather_host(role, environ), open_files_max=0, firewall_cures=())
    for finding in diagnose(Facts(host=host)):
        if finding.code == "port-taken" and _is_left_behind(settings, finding.says):
            continue
        if finding.code == "no-identity" and not _has_bootstrap_file(settings):
            continue  # it gets one in the next step
        if finding.severity is Severity.TROUBLE:
            problems.append(Problem("", f"{finding.says}; {finding.cure}"))
        elif finding.severity is Severity.WARNING:
            click.echo(f"warning: {finding.says}; {finding.cure}", err=True)
    if problems:
        raise BadSettings(problems)


def _has_bootstrap_file(settings: CoordinatorSettings | AgentSettings) -> bool:
    return isinstance(settings, CoordinatorSettings) and settings.bootstrap_file is not None


def _is_left_behind(settings: CoordinatorSettings | AgentSettings, owner: str) -> bool:
    """Return whether a port is taken by the etcd of this very coordinator, which adopts it."""
    if not isinstance(settings, CoordinatorSettings) or not (settings.data_dir / "etcd.pid").exists():
        return False
    orphan = find_orphan(settings.data_dir / "etcd.pid", str(settings.data_dir / "etcd"))
    return orphan is not None and f"pid {orphan.pid} " in owner


def await_spare(settings: CoordinatorSettings, say: Callable[[str], None]) -> None:
    """Return once this coordinator may restart; another that just did is not well yet. Raises Unavailable."""
    until_s = time.monotonic() + SPARE_S
    while True:
        try:
            return require_spare(settings)
        except Unavailable as error:
            if time.monotonic() > until_s:
                raise
            say(error.message)
        time.sleep(PAUSE_S)


def require_spare(settings: CoordinatorSettings) -> None:
    """Raise Unavailable if the cluster would stop while this coordinator restarts, though it has three voters or more.

    One that cannot be asked is in trouble already: a restart may help it.
    """
    try:
        with open_client(settings) as client:
            voters = [one for one in client.call(LIST_MEMBERS, ListMembersRequest()).members if not one.learner]
    except CloudlessError:
        return
    others = [one for one in voters if one.name != settings.node_id]
    ill = [one.name for one in others if one.health != "healthy"]
    if len(voters) >= 3 and len(others) - len(ill) <= len(voters) // 2:
        raise Unavailable(
            f"{', '.join(ill)} is not healthy: a restart of {settings.node_id} would stop the cluster",
            hint="see `cloudless cluster members`, and run this command again when the others are well",
        )
