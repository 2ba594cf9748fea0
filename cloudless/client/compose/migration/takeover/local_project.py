"""Find a project's data in the local Docker, so that its services do not start on empty volumes unnoticed."""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from cloudless.client.compose import docker_cli
from cloudless.client.compose.deployed_project import list_volumes
from cloudless.client.compose.deployment.prepared_project import PreparedProject
from cloudless.client.compose.migration.local_docker import docker_project, docker_storage
from cloudless.client.compose.migration.takeover.decision import find_decision
from cloudless.client.compose.project_resources import has_unreadable_files
from cloudless.client.progress import warn
from cloudless.client.transport.sync_client import Client
from cloudless.core.compose.convert.inputs_and_outputs import Conversion
from cloudless.core.compose.hand_back.record import HandBackRecord
from cloudless.core.compose.plan.manifests import list_values
from cloudless.errors import Conflict, Unavailable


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


def find_local_project(client: Client, prepared: PreparedProject, *, again: bool = False) -> LocalProject | None:
    """Find the containers and volumes that a takeover could migrate.

    Return None if there are none, or if the user has already decided. If `again` is true, the user has requested a
    takeover: decisions are ignored, and an unreachable Docker raises Unavailable in the first deployment.
    """
    if prepared.preview:  # A preview gets its data from the cluster.
        return None
    try:
        containers = docker_project.list_containers(prepared.project.name) if docker_cli.is_installed() else []
        has_volumes = bool(prepared.full_conversion.prerequisites.volumes)
        names = docker_project.list_volume_names() if has_volumes and docker_cli.is_installed() else []
    except Unavailable as error:
        if again and not prepared.cluster.deployed.services:
            raise
        if not prepared.cluster.deployed.services:
            warn(f"cannot check whether the project exists in the local Docker: {error.message}")
        return None
    sources = {
        claim: volume.docker_name
        for claim, volume in prepared.full_conversion.prerequisites.volumes.items()
        if volume.docker_name in names
    }
    if containers:
        sources = (
            _find_anonymous_sources(prepared.full_conversion, containers)
            | sources
            | _find_unreadable_folders(prepared.full_conversion)
        )
    if not containers and not sources:
        return None
    existing_volumes = {name: volume.node_id for name, volume in list_volumes(client, prepared.namespace).items()}
    missing = {claim: name for claim, name in sources.items() if claim not in existing_volumes}
    decision = None if again else find_decision(client, prepared.cluster)
    decided_claims = decision.claims if decision else frozenset()
    has_reverted = decision and decision.is_accepted and any(container.is_running for container in containers)
    is_first = bool(containers) and not prepared.cluster.deployed.services and (not decision or has_reverted)
    if not is_first and decided_claims.issuperset(missing):
        return None
    return LocalProject(containers, missing, existing_volumes, decided_claims)


def find_handed_back_project(prepared: PreparedProject, record: HandBackRecord) -> LocalProject:
    """Return the local data, as if the cluster had no volumes. Raises Conflict if it is elsewhere."""
    if services := ", ".join(prepared.cluster.deployed.services):
        raise Conflict(
            f"cannot replace the cluster's data, because an unfinished takeover has left service {services}",
            hint="run `cloudless compose down`, which keeps the volumes, and repeat this command; to continue with "
            "the cluster's data instead, use --no-take-over",
        )
    containers = docker_project.list_containers(prepared.project.name)
    place = docker_storage.inspect_engine().id, os.path.realpath(prepared.project.directory)
    if place != (record.engine_id, record.directory):
        if not any(container.is_running for container in containers):
            raise Conflict(
                f"project {prepared.project.name} was handed back to {record.location}, and is not running here",
                hint="run the command there; if you have moved the project and its data here, start it first",
            )
        warn(f"the project was handed back to {record.location}, not to this directory")
    needs, names = prepared.full_conversion.prerequisites, docker_project.list_volume_names()
    claims = list_values(prepared.full_conversion.manifests.values(), "volumes", "claim")
    sources = _find_anonymous_sources(prepared.full_conversion, containers)
    sources |= {claim: volume.docker_name for claim, volume in needs.volumes.items() if volume.docker_name in names}
    sources |= {name: folder.path for name, folder in needs.folders.items() if name in claims and not folder.missing}
    return LocalProject(containers, sources, {}, frozenset())


def _find_anonymous_sources(full_conversion: Conversion, containers: list[docker_project.Container]) -> dict[str, str]:
    """Find the anonymous Docker volume from which to populate each volume claim. This is the volume that an old
    container mounts at the same path.
    """
    sources: dict[str, str] = {}
    replicas = [container for container in containers if container.slot is not None]
    for container in sorted(replicas, key=lambda container: container.slot or 0):
        anonymous = dict(container.anonymous)
        for mount in full_conversion.manifests.get(container.service, {}).get("spec", {}).get("volumes", ()):
            if "claim" in mount and not mount.keys() & {"folder", "subPath"} and mount.get("mountPath") in anonymous:
                sources.setdefault(mount["claim"], anonymous[mount["mountPath"]])
    return sources


def _find_unreadable_folders(full_conversion: Conversion) -> dict[str, str]:
    """Find the mounted local directories that contain files that the current user cannot read. Return a map from volume
    claim names to directory paths.

    Containers such as databases often restrict the permissions of their files. Docker can still read them.
    """
    claims = list_values(full_conversion.manifests.values(), "volumes", "claim")
    folders = (folder for name, folder in full_conversion.prerequisites.folders.items() if name in claims)
    return {folder.name: folder.path for folder in folders if has_unreadable_files(folder)}
