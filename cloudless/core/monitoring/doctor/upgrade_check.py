"""Check whether the cluster can be upgraded to a version, and plan the restart order of the coordinators.

cloudless can be upgraded from a supported feature level to a newer version, and downgraded back to that level
(`core.versions`). etcd follows its own upgrade rules. A coordinator is restarted only while all other coordinators are
healthy. Followers restart first, then the host of the etcd leader, and finally the leader, so that each election
happens only once. Agents are upgraded after the coordinators and downgraded before them, so an agent is never newer
than a coordinator.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from cloudless.core.monitoring.doctor.facts import ClusterFacts
from cloudless.core.monitoring.doctor.finding import Finding
from cloudless.core.monitoring.doctor.finding_catalog import create_finding
from cloudless.core.versions import (
    UPGRADE_ROUTE,
    Level,
    format_level,
    is_unsupported,
    level_of,
    list_rolling_upgrade_blockers,
    parse_level,
    parse_version,
)

REFUSED = "refused"
VOTERS_MIN = 3


@dataclass(frozen=True, slots=True, kw_only=True)
class RunningCoordinator:
    """The state of a coordinator before the upgrade.

    `unhealthy` describes the coordinator's problem, or is "" if it is healthy.
    """

    id: str
    version: str
    etcd_version: str
    leader: bool = False
    raft_leader: bool = False
    learner: bool = False
    unhealthy: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class UpgradeTarget:
    """The cloudless and etcd versions to upgrade to.

    An empty `etcd_version` leaves etcd unchanged. `etcd_verdict` is the result of the etcd version check.
    `etcd_obstacles` maps a running etcd version to the reason why it cannot be changed to `etcd_version`.
    """

    version: str
    etcd_version: str = ""
    etcd_verdict: str = ""
    etcd_reason: str = ""
    etcd_obstacles: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class UpgradeCheckResult:
    """The result of an upgrade check.

    `refusals` lists the reasons why the upgrade cannot start now. If there are none, `order` lists the coordinators to
    restart one at a time.
    """

    refusals: tuple[str, ...]
    order: tuple[str, ...]
    notes: tuple[str, ...]

    @property
    def allowed(self) -> bool:
        return not self.refusals


def check_upgrade(
    coordinators: Sequence[RunningCoordinator],
    target: UpgradeTarget,
    agents: Mapping[str, str] | None = None,
    level: str = "",
) -> UpgradeCheckResult:
    """Check whether the coordinators can be upgraded to `target`, and return their restart order.

    `agents` maps node IDs to agent versions. `level` is the cluster's feature level, or "" if it is unknown.
    """
    versions = [coordinator.version for coordinator in coordinators]
    too_old = list_rolling_upgrade_blockers(target.version, level, versions, agents or {})
    refusals = (
        *(f"{blocker}; {UPGRADE_ROUTE}" for blocker in too_old),
        *_check_health(coordinators),
        *_check_cloudless_version(coordinators, target, parse_level(level)),
        *_check_etcd_version(coordinators, target),
        *_check_agent_versions(agents or {}, target),
    )
    changing = [coordinator for coordinator in coordinators if _needs_restart(coordinator, target)]
    order = sorted(changing, key=lambda coordinator: (coordinator.leader, coordinator.raft_leader, coordinator.id))
    notes = _list_notes(coordinators, changing, target) if changing else _list_final_notes(agents or {}, target, level)
    return UpgradeCheckResult(refusals, tuple(coordinator.id for coordinator in order), tuple(notes))


def check_supported_level(cluster: ClusterFacts) -> Iterator[Finding]:
    if is_unsupported(cluster.feature_level):
        yield create_finding("level-unsupported", "", level=cluster.feature_level)


def _check_health(coordinators: Sequence[RunningCoordinator]) -> Iterator[str]:
    if not coordinators:
        yield "the running versions are unknown because no coordinator responds"
    for coordinator in coordinators:
        if coordinator.unhealthy:
            yield (
                f"coordinator {coordinator.id} is unhealthy: it {coordinator.unhealthy}; fix this problem "
                "first (see `cloudless cluster doctor`)"
            )
        if coordinator.learner:
            yield f"coordinator {coordinator.id} is still a learner; wait until it becomes a voter"
    if coordinators and not any(coordinator.leader for coordinator in coordinators):
        yield "there is no leader"


def _check_cloudless_version(
    coordinators: Sequence[RunningCoordinator], target: UpgradeTarget, level: Level | None
) -> Iterator[str]:
    target_version = parse_version(target.version)
    if target_version is None:
        yield f"{target.version!r} is not a valid cloudless version"
        return
    if level and target_version[:2] < level:
        yield (
            f"the cluster can no longer run version {target.version} because the upgrade to version "
            f"{format_level(level)} is finished; to downgrade, restore a state backup from before the upgrade"
        )
    for coordinator in sorted(coordinators, key=lambda coordinator: coordinator.id):
        current = parse_version(coordinator.version)
        if current is None:
            yield (
                f"cannot check the upgrade because coordinator {coordinator.id} reports an unrecognized cloudless "
                f"version ({coordinator.version or 'unknown'})"
            )
        elif current > target_version and level is None:
            yield (
                f"coordinator {coordinator.id} runs cloudless {coordinator.version}, which is newer than the target "
                f"version {target.version}; a downgrade may be unsafe because the feature level is unknown"
            )


def _check_etcd_version(coordinators: Sequence[RunningCoordinator], target: UpgradeTarget) -> Iterator[str]:
    if not target.etcd_version:
        return
    if target.etcd_verdict == REFUSED:
        yield f"etcd {target.etcd_version} is not supported: {target.etcd_reason}"
    if parse_version(target.etcd_version) is None:
        yield f"{target.etcd_version!r} is not a valid etcd version"
        return
    others = {coordinator.etcd_version for coordinator in coordinators} - {target.etcd_version}
    if len(others) > 1:
        yield f"the cluster runs several etcd versions ({', '.join(sorted(others))}); finish that upgrade first"
    for coordinator in sorted(coordinators, key=lambda coordinator: coordinator.id):
        if parse_version(coordinator.etcd_version) is None:
            yield (
                f"cannot check the upgrade because coordinator {coordinator.id} reports an unrecognized "
                f"etcd version ({coordinator.etcd_version or 'unknown'})"
            )
        elif obstacle := target.etcd_obstacles.get(coordinator.etcd_version):
            yield f"{coordinator.id} runs etcd {coordinator.etcd_version}: {obstacle}"


def _check_agent_versions(agents: Mapping[str, str], target: UpgradeTarget) -> Iterator[str]:
    """Reject the target version if an agent already runs a newer minor version."""
    target_version = parse_version(target.version)
    for node_id, version in sorted(agents.items()):
        current = parse_version(version)
        if target_version and current and current[:2] > target_version[:2]:
            yield (
                f"the agent on node {node_id} runs version {version}, which is newer than the target version "
                f"{target.version}; downgrade the agents first"
            )


def _needs_restart(coordinator: RunningCoordinator, target: UpgradeTarget) -> bool:
    return coordinator.version != target.version or target.etcd_version not in ("", coordinator.etcd_version)


def _list_notes(
    coordinators: Sequence[RunningCoordinator], changing: Sequence[RunningCoordinator], target: UpgradeTarget
) -> Iterator[str]:
    voters = [coordinator for coordinator in coordinators if not coordinator.learner]
    if len(voters) < VOTERS_MIN:
        yield (
            f"etcd has too few voting members ({len(voters)}) to keep its quorum while a coordinator restarts; each "
            "restart blocks writes for a few seconds, but tasks keep running"
        )
    if len(changing) == len(coordinators):
        yield "if you have no recent state backup, create one first with `cloudless cluster snapshot save`"
    else:
        yield (
            f"the upgrade is in progress: {len(coordinators) - len(changing)} of {len(coordinators)} coordinators run "
            "the target version"
        )
    if etcd := _find_downgrade(coordinators, target):
        yield (
            "all etcd members run a newer etcd version than the target version; run `etcdctl downgrade enable "
            f"{etcd}` first (see docs/guides/administration.md)"
        )
    if any(_is_other_major(coordinator.version, target.version) for coordinator in changing):
        yield f"the target version {target.version} is a different major version; read its release notes first"
    is_downgrade = any(_is_newer(coordinator.version, target.version) for coordinator in changing)
    if is_downgrade:
        yield (
            "this is a downgrade, which is possible because the cluster has not used any features newer than "
            f"version {level_of(target.version)}"
        )
    yield (
        "restart the coordinators one at a time, and wait for `cloudless cluster upgrade --check` to show the next "
        "coordinator before you continue" + ("" if is_downgrade else "; then upgrade the agents")
    )


def _list_final_notes(agents: Mapping[str, str], target: UpgradeTarget, level: str) -> Iterator[str]:
    yield "all coordinators already run the target version"
    behind = sorted(node_id for node_id, version in agents.items() if _is_newer(target.version, version))
    if behind:
        yield f"upgrade these agents one at a time: {', '.join(behind)}"
    elif level and level != level_of(target.version):
        yield (
            "run `cloudless cluster upgrade --finish` to enable the new features; until then, you can downgrade to "
            f"version {level}"
        )


def _find_downgrade(coordinators: Sequence[RunningCoordinator], target: UpgradeTarget) -> str:
    """Return the minor version to pass to `etcdctl downgrade enable`, or "" if that command is not needed.

    The command is not needed if at least one member already runs the target minor version.
    """
    target_version = parse_version(target.etcd_version)
    minors = [version[:2] for coordinator in coordinators if (version := parse_version(coordinator.etcd_version))]
    return (
        f"{target_version[0]}.{target_version[1]}"
        if target_version and minors and min(minors) > target_version[:2]
        else ""
    )


def _is_other_major(version: str, other: str) -> bool:
    first, second = parse_version(version), parse_version(other)
    return bool(first and second and first[0] != second[0])


def _is_newer(version: str, other: str) -> bool:
    first, second = parse_version(version), parse_version(other)
    return bool(first and second and first > second)
