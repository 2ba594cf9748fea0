"""Collect the inputs for detecting that a service would start on an empty volume instead of its existing data."""

from __future__ import annotations

from contextlib import suppress
from functools import partial

from cloudless.client.compose.deployed_project import list_tasks, list_volumes
from cloudless.client.compose.deployment import Deployment
from cloudless.client.compose.identity.project_metadata import list_records
from cloudless.client.compose.local_docker import docker_cli
from cloudless.client.transport.sync_client import Client
from cloudless.core.compose.plan.volume_changes import VolumeInputs
from cloudless.core.compose.project_record import ProjectRecord
from cloudless.errors import Denied


def collect_volume_inputs(deployment: Deployment) -> VolumeInputs:
    client = deployment.client
    return VolumeInputs(
        desired=deployment.desired,
        observed=deployment.observed,
        record=deployment.record,
        volumes=deployment.volumes.keys(),
        claims=deployment.claims,
        find_image_paths=_find_image_paths,
        list_reported_paths=partial(_list_reported_paths, client, deployment.namespace),
        list_records=partial(_list_accessible_records, client),
        has_volume=lambda namespace, name: name in list_volumes(client, namespace),
    )


def _find_image_paths(image: str) -> list[str] | None:
    details = docker_cli.find_image(image)
    return None if details is None else list(details["Config"].get("Volumes") or ())


def _list_reported_paths(client: Client, namespace: str, workload: str) -> list[str]:
    tasks = list_tasks(client, namespace, workload)
    return next((list(task.observed.declared_paths) for task in reversed(tasks) if task.observed.declared_paths), [])


def _list_accessible_records(client: Client) -> list[tuple[str, ProjectRecord]]:
    with suppress(Denied):
        return list(list_records(client))
    return []
