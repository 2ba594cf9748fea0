"""Find a project's data in the local Docker, so that its services do not start on empty volumes unnoticed."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from cloudless.client.compose.deployed_project import list_volumes
from cloudless.client.compose.deployment import Deployment
from cloudless.client.compose.local_docker import docker_cli, docker_project
from cloudless.client.compose.project_resources import has_unreadable_files
from cloudless.client.compose.takeover.decision import find_decision
from cloudless.client.operations.artifacts.docker_socket import find_docker_socket
from cloudless.client.progress import warn
from cloudless.core.compose.plan.manifests import list_values
from cloudless.core.compose.safeguards.risk import Risk, RiskKind
from cloudless.errors import Unavailable


@dataclass(frozen=True, slots=True)
class LocalProject:
    """The containers and volumes of a project in the local Docker.

    `volumes`: maps each claim that the cluster does not have yet to its Docker volume name or path.
    `existing_volumes`: maps each volume that the cluster already has to its node.
    `decided_claims`: the claims that the user has already made a decision about.
    """

    containers: Sequence[docker_project.Container]
    volumes: Mapping[str, str]
    existing_volumes: Mapping[str, str]
    decided_claims: frozenset[str]


def find_local_project(deployment: Deployment, *, again: bool = False) -> LocalProject | None:
    """Find the containers and volumes that a takeover could migrate.

    Return None if there are none, or if the user has already decided. If `again` is true, the user has requested a
    takeover: decisions are ignored, and an unreachable Docker raises Unavailable in the first deployment.
    """
    if deployment.preview:  # A preview gets its data from the cluster.
        return None
    try:
        containers = docker_project.list_containers(deployment.project.name) if docker_cli.is_installed() else []
        has_volumes = bool(deployment.full_conversion.prerequisites.volumes)
        names = docker_project.list_volume_names() if has_volumes and docker_cli.is_installed() else []
    except Unavailable as error:
        if again and not deployment.deployed.services:
            raise
        if not deployment.deployed.services:
            warn(f"cannot check whether the project exists in the local Docker: {error.message}")
        return None
    sources = {
        claim: volume.docker_name
        for claim, volume in deployment.full_conversion.prerequisites.volumes.items()
        if volume.docker_name in names
    }
    if containers:
        sources = find_anonymous_sources(deployment, containers) | sources | _find_unreadable_folders(deployment)
    if not containers and not sources:
        return None
    existing_volumes = {
        name: volume.node_id for name, volume in list_volumes(deployment.client, deployment.namespace).items()
    }
    missing = {claim: name for claim, name in sources.items() if claim not in existing_volumes}
    decision = None if again else find_decision(deployment)
    decided_claims = decision.claims if decision else frozenset()
    has_reverted = decision and decision.is_accepted and any(container.is_running for container in containers)
    is_first = bool(containers) and not deployment.deployed.services and (not decision or has_reverted)
    if not is_first and decided_claims.issuperset(missing):
        return None
    return LocalProject(containers, missing, existing_volumes, decided_claims)


def confirm_without_local_data(deployment: Deployment, local: LocalProject) -> None:
    """Request a confirmation before a project is deployed without its data from the local Docker."""
    names = list(local.volumes.values()) or [container.name for container in local.containers]
    problem = (
        f"project {deployment.project.name} would start without the data that Docker on this machine has in "
        f"{'volume' if local.volumes else 'container'} {', '.join(names)}"
    )
    remedy = "to copy the data to the cluster, run `cloudless compose up --take-over`"
    deployment.review.confirm([Risk(RiskKind.EMPTY_VOLUME, problem, remedy)])


def confirm_unreadable_docker(deployment: Deployment) -> None:
    """Request a confirmation if a new project may have data in a Docker that the user cannot access."""
    is_new = not (deployment.record.name or deployment.deployed.services or deployment.volumes)
    if deployment.preview or not (is_new and deployment.full_conversion.prerequisites.volumes):
        return
    if (docker := find_docker_socket()) is not None and docker.is_denied:
        problem = (
            f"project {deployment.project.name} would start with empty volumes, although Docker on this machine may "
            "have its data, which your user may not read"
        )
        remedy = "run the command as a member of the group `docker`, or add --no-take-over if Docker has no such data"
        deployment.review.confirm([Risk(RiskKind.EMPTY_VOLUME, problem, remedy)])


def find_anonymous_sources(deployment: Deployment, containers: list[docker_project.Container]) -> dict[str, str]:
    """Find the anonymous Docker volume from which to populate each volume claim. This is the volume that an old
    container mounts at the same path.
    """
    sources: dict[str, str] = {}
    replicas = [container for container in containers if container.slot is not None]
    for container in sorted(replicas, key=lambda container: container.slot or 0):
        anonymous = dict(container.anonymous)
        for mount in deployment.full_conversion.manifests.get(container.service, {}).get("spec", {}).get("volumes", ()):
            if "claim" in mount and not mount.keys() & {"folder", "subPath"} and mount.get("mountPath") in anonymous:
                sources.setdefault(mount["claim"], anonymous[mount["mountPath"]])
    return sources


def _find_unreadable_folders(deployment: Deployment) -> dict[str, str]:
    """Find the mounted local directories that contain files that the current user cannot read. Return a map from volume
    claim names to directory paths.

    Containers such as databases often restrict the permissions of their files. Docker can still read them.
    """
    claims = list_values(deployment.full_conversion.manifests.values(), "volumes", "claim")
    folders = (folder for name, folder in deployment.full_conversion.prerequisites.folders.items() if name in claims)
    return {folder.name: folder.path for folder in folders if has_unreadable_files(folder)}
