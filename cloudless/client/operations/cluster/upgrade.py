"""Check whether an upgrade is safe, and finish an upgrade by raising the feature level."""

from __future__ import annotations

import contextlib
from collections.abc import Iterable
from dataclasses import dataclass, replace

from cloudless.client.operations.cluster.status import get_status
from cloudless.client.transport.pagination import pages
from cloudless.client.transport.rpc_catalog import FINISH_UPGRADE, LIST_NODES
from cloudless.client.transport.sync_client import Client
from cloudless.core.monitoring.doctor import ClusterFacts
from cloudless.core.monitoring.doctor.member_rules import STANDBY, list_members
from cloudless.core.monitoring.doctor.upgrade_check import (
    RunningCoordinator,
    UpgradeCheckResult,
    UpgradeTarget,
    check_upgrade,
)
from cloudless.core.versions import has_reached, level_of
from cloudless.errors import CloudlessError
from cloudless.etcd.upgrade_paths import find_incompatibility
from cloudless.etcd.version_policy import Version, assess_version
from cloudless.rpc.v1.cluster_pb2 import FinishUpgradeRequest, FinishUpgradeResponse
from cloudless.rpc.v1.common_pb2 import CONSISTENCY_STALE, ReadOptions
from cloudless.rpc.v1.node_pb2 import ListNodesRequest


@dataclass(frozen=True, slots=True, kw_only=True)
class UpgradeAssessment:
    """The result of an upgrade check, with the versions that it is based on."""

    coordinators: list[RunningCoordinator]
    target: UpgradeTarget
    result: UpgradeCheckResult


def assess_upgrade(client: Client, cluster: ClusterFacts, version: str, etcd_version: str = "") -> UpgradeAssessment:
    """Check whether the cluster can switch to a version now. An empty `etcd_version` leaves etcd unchanged."""
    # A spare serves no requests and does not vote, so it can restart at any time.
    spares = [member.name for member in list_members(cluster) if member.learner and member.health == STANDBY]
    coordinators = [coordinator for coordinator in _list_coordinator_versions(cluster) if coordinator.id not in spares]
    target = _build_target(version, etcd_version, {coordinator.etcd_version for coordinator in coordinators})
    agents = _list_agent_versions(client) if cluster.answering else {}
    result = check_upgrade(coordinators, target, agents, cluster.feature_level)
    notes = (f"the spare coordinator {name} is not checked, and also needs the target version" for name in spares)
    result = replace(result, notes=(*result.notes, *notes))
    return UpgradeAssessment(coordinators=coordinators, target=target, result=result)


def is_upgrade_finished(client: Client) -> bool:
    """Return whether the feature level already matches the version of every running coordinator."""
    status = get_status(client)
    levels = {level_of(coordinator.record.version) for coordinator in status.coordinators}
    return bool(status.feature_level) and levels == {status.feature_level}


def finish_upgrade(client: Client) -> FinishUpgradeResponse:
    """Raise the feature level to the version of the coordinators. Afterwards, they cannot be downgraded."""
    return client.call(FINISH_UPGRADE, FinishUpgradeRequest())


def list_outdated_agents(client: Client, level: str) -> list[str]:
    """Return the nodes whose agents are older than a feature level. These nodes get no tasks that use new features."""
    agents = _list_agent_versions(client)
    return sorted(node_id for node_id, version in agents.items() if not has_reached(level_of(version) or level, level))


def _list_agent_versions(client: Client) -> dict[str, str]:
    """Return the agent version of each node. If a request fails, the versions received so far are returned."""
    agents: dict[str, str] = {}
    with contextlib.suppress(CloudlessError):
        for page in pages(client, LIST_NODES, ListNodesRequest(read=ReadOptions(consistency=CONSISTENCY_STALE))):
            agents |= {node.id: node.info.version for node in page.nodes if node.info.version}
    return agents


def _build_target(version: str, etcd_version: str, running_versions: Iterable[str]) -> UpgradeTarget:
    if not etcd_version:
        return UpgradeTarget(version=version)
    obstacles = {}
    try:
        target_version = Version.parse(etcd_version)
        compatibility = assess_version(target_version)
        for etcd in running_versions:
            with contextlib.suppress(ValueError):
                obstacles[etcd] = find_incompatibility(Version.parse(etcd), target_version)
    except ValueError:
        return UpgradeTarget(version=version, etcd_version=etcd_version)
    return UpgradeTarget(
        version=version,
        etcd_version=etcd_version,
        etcd_verdict=compatibility.verdict.value,
        etcd_reason=compatibility.reason,
        etcd_obstacles=obstacles,
    )


def _list_coordinator_versions(cluster: ClusterFacts) -> list[RunningCoordinator]:
    """Return the version and health of every expected coordinator.

    The result includes unreachable coordinators and etcd members that have no matching coordinator.
    """
    members = {member.name: member for member in list_members(cluster)}
    leader_id = next((coordinator.leader_id for coordinator in cluster.answering if coordinator.leader_id), "")
    runners = {}
    for coordinator in cluster.coordinators:
        if not coordinator.id:
            continue
        member = members.get(coordinator.id)
        unhealthy = f"does not respond ({coordinator.error})" if coordinator.error else ""
        if not coordinator.error and coordinator.store is None:
            unhealthy = f"cannot get a response from its etcd member ({coordinator.store_error})"
        runners[coordinator.id] = RunningCoordinator(
            id=coordinator.id,
            version=coordinator.version,
            etcd_version=coordinator.etcd_version,
            leader=coordinator.id == leader_id,
            raft_leader=member is not None and member.raft_leader,
            learner=member is not None and member.learner,
            unhealthy=unhealthy,
        )
    for name in sorted(members.keys() - runners.keys()):
        display_name = name or f"member {members[name].id:x}"
        runners[name] = RunningCoordinator(
            id=display_name,
            version="",
            etcd_version="",
            unhealthy="is registered as an etcd member but is not responding",
        )
    return [runners[id] for id in sorted(runners)]
