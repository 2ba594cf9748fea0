"""The parts of a coordinator that RPC handlers share."""

from __future__ import annotations

from dataclasses import dataclass

from cloudless.adapters.grpc.channel import Dialer
from cloudless.coordinator.api.artifacts.artifact_transfers import ArtifactTransfers
from cloudless.coordinator.api.registry_images.resolver import ImageResolver
from cloudless.coordinator.api.state_access import StateAccess
from cloudless.coordinator.backups.volumes.repositories import Repositories
from cloudless.coordinator.cluster.membership.members import Members
from cloudless.coordinator.identity.certificate_issuer import Issuer
from cloudless.coordinator.monitoring.problems.monitor import ProblemMonitor
from cloudless.coordinator.monitoring.problems.route_dns_check import RouteDnsCheck
from cloudless.coordinator.workers.manifest_cache import ReadManifests
from cloudless.coordinator.workers.planner_thread import RequestPlanner
from cloudless.settings import CoordinatorSettings


@dataclass(frozen=True, slots=True, kw_only=True)
class HandlerContext:
    """A handler that needs another part, or another handler, receives it as a separate constructor argument."""

    access: StateAccess
    settings: CoordinatorSettings
    dialer: Dialer
    issuer: Issuer
    members: Members
    problems: ProblemMonitor
    dns_check: RouteDnsCheck
    read_manifests: ReadManifests
    planner: RequestPlanner
    artifact_transfers: ArtifactTransfers
    backup_repositories: Repositories
    image_resolver: ImageResolver
