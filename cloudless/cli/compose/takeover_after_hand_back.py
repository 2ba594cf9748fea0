"""Ask which data a project uses after `down --hand-back`. Only `--take-over` or `--no-take-over` skips the question."""

from __future__ import annotations

import os
from dataclasses import replace

import click

from cloudless.cli.compose.docker_takeover import Takeover
from cloudless.cli.options import confirmation
from cloudless.client.compose.deployment import Deployment
from cloudless.client.compose.hand_back.volume_replacement import VolumeReplacement
from cloudless.client.compose.local_docker import docker_project, docker_storage
from cloudless.client.compose.safeguards.local_docker_data import LocalProject, find_anonymous_sources
from cloudless.core.compose.hand_back.record import HandBackRecord, build_handed_back_error
from cloudless.core.compose.plan.manifests import list_values
from cloudless.errors import Conflict

_LOCAL, _CLUSTER = "docker", "cluster"


def choose_local_data(deployment: Deployment, record: HandBackRecord, take_over: bool | None) -> bool:
    """Return whether the project continues with the data of Docker Compose. Raises Conflict without a terminal."""
    if take_over is not None:
        return take_over
    error = build_handed_back_error(deployment.namespace, record)
    if not confirmation.is_interactive():
        raise error
    click.echo(error.message, err=True)
    click.echo(f"  {_LOCAL}:   copy the data from this machine, and keep the cluster's data as a copy", err=True)
    click.echo(f"  {_CLUSTER}:  continue without the changes that were made in Docker Compose", err=True)
    return bool(click.prompt("Data to use", type=click.Choice([_LOCAL, _CLUSTER]), err=True) == _LOCAL)


def require_no_partial_folder(deployment: Deployment, record: HandBackRecord) -> None:
    """Raise Conflict if `up` would push the truncated files of an interrupted hand-back."""
    folder = deployment.full_conversion.prerequisites.folders.get(record.filling)
    if folder is not None and not folder.missing and os.path.realpath(deployment.project.directory) == record.directory:
        raise Conflict(
            f"cannot deploy {folder.path}, because the unfinished hand-back may have left incomplete files in it",
            hint="rename it and repeat this command, so that the services keep the cluster's files; or finish the "
            "hand-back with `cloudless compose down --hand-back`",
        )


def find_handed_back_project(deployment: Deployment, record: HandBackRecord) -> LocalProject:
    """Return the local data, as if the cluster had no volumes. Raises Conflict if it is incomplete or elsewhere."""
    if not record.is_complete:
        raise build_handed_back_error(deployment.namespace, record)
    if services := ", ".join(deployment.deployed.services):
        raise Conflict(
            f"cannot replace the cluster's data, because an unfinished takeover has left service {services}",
            hint="run `cloudless compose down`, which keeps the volumes, and repeat this command; to continue with "
            "the cluster's data instead, use --no-take-over",
        )
    containers = docker_project.list_containers(deployment.project.name)
    place = docker_storage.inspect_engine().id, os.path.realpath(deployment.project.directory)
    if place != (record.engine_id, record.directory):
        if not any(container.is_running for container in containers):
            raise Conflict(
                f"project {deployment.project.name} was handed back to {record.location}, and is not running here",
                hint="run the command there; if you have moved the project and its data here, start it first",
            )
        click.echo(f"warning: the project was handed back to {record.location}, not to this directory", err=True)
    needs, names = deployment.full_conversion.prerequisites, docker_project.list_volume_names()
    claims = list_values(deployment.full_conversion.manifests.values(), "volumes", "claim")
    sources = find_anonymous_sources(deployment, containers)
    sources |= {claim: volume.docker_name for claim, volume in needs.volumes.items() if volume.docker_name in names}
    sources |= {name: folder.path for name, folder in needs.folders.items() if name in claims and not folder.missing}
    return LocalProject(containers, sources, {}, frozenset())


def add_replacement(takeover: Takeover, record: HandBackRecord) -> Takeover:
    """Let the takeover replace the volumes that have local data. It keeps the others."""
    deployment, sources = takeover.deployment, takeover.map_sources()
    nodes = {name: volume.node_id for name, volume in deployment.volumes.items()}
    return replace(
        takeover,
        existing_volumes={name: node_id for name, node_id in nodes.items() if name not in sources},
        replaced_volumes={name: node_id for name, node_id in nodes.items() if name in sources},
        replacement=VolumeReplacement(deployment, record),
    )
