"""Plan an upgrade to the version of this CLI, and describe the plan."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from dataclasses import dataclass, field

from cloudless import __version__
from cloudless.cli.install.service_paths import AGENT, COORDINATOR
from cloudless.cli.machines.upgrade.cluster_state import ClusterState, Service
from cloudless.core.versions import UPGRADE_ROUTE, level_of, list_rolling_upgrade_blockers, parse_version
from cloudless.errors import Conflict, VersionRefused


@dataclass(frozen=True, slots=True, kw_only=True)
class UpgradePlan:
    """`remaining` lists the services that still run another version after the `restarts`.

    `unchecked` lists the spares on hosts that were not selected. Their versions are unknown. `updates` lists the
    services that already run this build, but with an outdated etcd or Caddy.
    """

    state: ClusterState
    restarts: list[Service]
    remaining: list[Service]
    unchecked: list[Service]
    updates: list[Service] = field(default_factory=list)

    @property
    def hosts(self) -> list[str]:
        return sorted({service.host for service in self.restarts})

    @property
    def can_finish(self) -> bool:
        return not (self.remaining or self.unchecked) and self.state.feature_level != level_of(__version__)


def require_supported_cluster(state: ClusterState) -> None:
    coordinators = [version for service, version in state.versions.items() if service.role == COORDINATOR]
    agents = {service.host: version for service, version in state.versions.items() if service.role == AGENT}
    if blockers := list_rolling_upgrade_blockers(__version__, state.feature_level, coordinators, agents):
        raise VersionRefused(f"cannot upgrade to {__version__}: {'; '.join(blockers)}", hint=UPGRADE_ROUTE)


def require_no_downgrade(state: ClusterState) -> None:
    for service, version in state.versions.items():
        require_not_newer(str(service), version)


def require_not_newer(subject: str, version: str) -> None:
    if (parse_version(version) or ()) > (parse_version(__version__) or ()):
        raise Conflict(
            f"{subject} runs cloudless {version}, which is newer than this CLI ({__version__})",
            hint="install the new version on this machine first. To downgrade, see docs/guides/upgrade.md",
        )


def plan_upgrade(state: ClusterState, pending: Collection[Service], selected: Collection[str]) -> UpgradePlan:
    """Plan to restart the pending services. Agents are left out if they would become newer than a voter."""
    outdated = {service for service, version in state.versions.items() if version != __version__}
    if outdated.intersection(state.voters).difference(pending):
        pending = [service for service in pending if service.role != AGENT]
    is_finished = state.feature_level == level_of(__version__)
    unchecked = [] if is_finished else [spare for spare in state.spares if spare.host not in selected]
    return UpgradePlan(
        state=state,
        restarts=state.sort(pending),
        remaining=state.sort(outdated.difference(pending)),
        unchecked=unchecked,
    )


def describe_steps(plan: UpgradePlan, *, backup: bool, finish: bool) -> Iterator[str]:
    if backup:
        yield "Back up the cluster state."
    if plan.restarts:
        yield f"Install the new version beside the old version on {', '.join(plan.hosts)}."
    for service in plan.restarts:
        yield " ".join(_describe_restart(plan.state, service))
    if plan.restarts:
        yield "Update etcd and Caddy where they are outdated, one host at a time. For etcd, the coordinator restarts."
    for service in () if plan.restarts else plan.updates:
        yield f"Update {service.program} on {service.host}." + " The coordinator restarts." * (service.role != AGENT)
    if finish:
        yield "Finish the upgrade, which enables the new features. Afterward, you cannot downgrade."


def _describe_restart(state: ClusterState, service: Service) -> Iterator[str]:
    version = state.versions.get(service, "")
    detail = f"another build of {version}" if version == __version__ else version or "spare"
    yield f"Restart {service} ({detail})."
    if state.pauses_writes(service):
        yield "The cluster accepts no changes for a few seconds."
    if fences := state.list_fences(service):
        names = ", ".join(sorted({name for name, _ in fences}))
        yield f"The restart must fit within the {state.get_fence_s(service):g} s fence of {names}."
