"""Diagnostic rules for the health, replication lag and version of individual etcd members."""

from __future__ import annotations

from collections.abc import Iterator

from cloudless.core.model import AutopilotRecord
from cloudless.core.monitoring.doctor.cluster_rules import WAITING_PHASES
from cloudless.core.monitoring.doctor.facts import ClusterFacts, CoordinatorFacts, MemberFacts
from cloudless.core.monitoring.doctor.finding import Finding
from cloudless.core.monitoring.doctor.finding_catalog import create_finding
from cloudless.core.monitoring.doctor.release_age import find_old_release
from cloudless.core.versions import format_level, parse_level, parse_version

LAG_MAX = 5_000
"""The maximum lag in log entries. etcd keeps 10,000 entries for lagging followers and then has to send a snapshot."""
CAUGHT_UP_MAX = AutopilotRecord().catch_up_lag_max
"""The maximum lag of a learner that has caught up. It allows for entries written while the coordinators are queried."""
RESTARTS_MAX = 3
STANDBY = "standby"
_ETCD_VERSION_FINDINGS = {"refused": "etcd-refused", "degraded": "etcd-degraded", "warn": "etcd-old"}


def check_members(cluster: ClusterFacts) -> Iterator[Finding]:
    """Check the etcd member list and the number of voters. The member list is compared with the coordinators that
    responded.
    """
    members = list_members(cluster)
    if not members:
        return
    responding = {coordinator.id: coordinator for coordinator in cluster.answering if coordinator.id}
    for member in members:
        yield from _check_member(member, responding.get(member.name), cluster)
    voters = [member for member in members if not member.learner]
    if len(voters) in (1, 2):
        yield create_finding("few-voters", "", ", ".join(sorted(member.name for member in voters)), voters=len(voters))
    elif len(voters) % 2 == 0:
        yield create_finding("even-voters", "", voters=len(voters), fewer=len(voters) - 1)


def list_members(cluster: ClusterFacts) -> tuple[MemberFacts, ...]:
    """Return the most up-to-date etcd member list that a coordinator reported."""
    reporting = [coordinator for coordinator in cluster.answering if coordinator.members]
    return max(reporting, key=lambda coordinator: (coordinator.revision, coordinator.id)).members if reporting else ()


def _check_member(
    member: MemberFacts, coordinator: CoordinatorFacts | None, cluster: ClusterFacts
) -> Iterator[Finding]:
    name = member.name or f"{member.id:x}"
    if not member.started:
        yield create_finding("member-unstarted", name, ", ".join(member.peer_urls))
    elif coordinator is None and member.answers is False:
        yield create_finding("member-unanswered", name, f"member {member.id:x}", address=", ".join(member.peer_urls))
    elif (
        coordinator is not None
        and coordinator.store is None
        and coordinator.phase not in WAITING_PHASES
        and not member.learner
    ):
        yield create_finding("member-down", name, coordinator.store_error, _describe_etcd_exit(coordinator))
    elif coordinator is None and not member.learner and name not in {other.id for other in cluster.coordinators}:
        yield create_finding(
            "coordinator-silent",
            name,
            "the coordinator's API address is unknown, but its etcd member accepts connections on the Raft port",
        )
    elif member.learner and member.health == STANDBY:
        return  # A standby learner has all data and is promoted as soon as it is needed.
    elif member.learner:
        behind = newest_index(cluster) - (coordinator.store.applied_index if coordinator and coordinator.store else 0)
        if coordinator is None or behind > CAUGHT_UP_MAX:
            yield create_finding("learner-stuck", name, ", ".join(member.peer_urls), behind=max(0, behind))


def newest_index(cluster: ClusterFacts) -> int:
    return max((coordinator.store.raft_index for coordinator in cluster.answering if coordinator.store), default=0)


def _describe_etcd_exit(coordinator: CoordinatorFacts) -> str:
    return f"{coordinator.etcd_last_exit}: {coordinator.etcd_last_words}".strip(": ")


def check_member_reports(cluster: ClusterFacts) -> Iterator[Finding]:
    """Check the status that each coordinator reports about its own etcd member."""
    newest, listed = newest_index(cluster), {member.id for member in list_members(cluster)}
    problems = dict(entry for coordinator in cluster.answering for entry in coordinator.ailments)
    for coordinator in cluster.answering:
        store = coordinator.store
        if coordinator.etcd_phase == "removed" or (
            store and listed and store.member_id and store.member_id not in listed
        ):
            yield create_finding("member-removed", coordinator.id, _describe_etcd_exit(coordinator))
        if store and not store.learner and newest - store.applied_index > LAG_MAX:
            yield create_finding(
                "member-lagging",
                coordinator.id,
                f"applied {store.applied_index} of {newest}",
                behind=newest - store.applied_index,
            )
        if coordinator.etcd_restarts > RESTARTS_MAX:
            yield create_finding(
                "etcd-restarts", coordinator.id, _describe_etcd_exit(coordinator), count=coordinator.etcd_restarts
            )
        if coordinator.self_restarts:
            yield create_finding(
                "restarted-itself", coordinator.id, coordinator.self_restart_reason, count=coordinator.self_restarts
            )
    for coordinator_id, message in sorted(problems.items()):
        yield create_finding("ailing", coordinator_id, words=message)
    profiles = {coordinator.id: coordinator.profile for coordinator in cluster.answering if coordinator.profile}
    if len(set(profiles.values())) > 1:
        yield create_finding("profiles-differ", "", *(f"{id}: {profile}" for id, profile in sorted(profiles.items())))


def check_versions(cluster: ClusterFacts) -> Iterator[Finding]:
    """Check that the cloudless and etcd versions in the cluster are supported and compatible with each other."""
    running = {coordinator.id: coordinator.version for coordinator in cluster.answering if coordinator.version}
    if len(set(running.values())) > 1:
        yield create_finding(
            "version-skew", "", *_format_versions(running), versions=", ".join(sorted(set(running.values())))
        )
    yield from _check_feature_level(running, cluster.feature_level)
    if old_version := find_old_release(running.values(), cluster.today):
        yield create_finding("release-old", "", version=old_version)
    stores = {coordinator.id: coordinator.etcd_version for coordinator in cluster.answering if coordinator.etcd_version}
    minors = sorted({parsed[:2] for version in stores.values() if (parsed := parse_version(version))})
    if minors and (minors[0][0] != minors[-1][0] or minors[-1][1] - minors[0][1] > 1):
        yield create_finding(
            "etcd-skew", "", *_format_versions(stores), versions=", ".join(sorted(set(stores.values())))
        )
    for coordinator in cluster.answering:
        if coordinator.etcd_verdict in _ETCD_VERSION_FINDINGS:
            yield create_finding(
                _ETCD_VERSION_FINDINGS[coordinator.etcd_verdict],
                coordinator.id,
                version=coordinator.etcd_version,
                reason=coordinator.etcd_reason,
            )


def _check_feature_level(running: dict[str, str], level: str) -> Iterator[Finding]:
    current_level = parse_level(level)
    minors = [parsed[:2] for version in running.values() if (parsed := parse_version(version))]
    if current_level and minors and min(minors) > current_level:
        yield create_finding("upgrade-unfinished", "", version=format_level(min(minors)), level=level)


def _format_versions(versions: dict[str, str]) -> tuple[str, ...]:
    return tuple(f"{id}: {version}" for id, version in sorted(versions.items()))
