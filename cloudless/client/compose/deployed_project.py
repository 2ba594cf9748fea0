"""Read the workloads, tasks and volumes of a deployed Compose project from the cluster."""

from __future__ import annotations

from cloudless.client.transport.pagination import pages
from cloudless.client.transport.rpc_catalog import LIST_TASKS, LIST_VOLUMES, LIST_WORKLOADS
from cloudless.client.transport.sync_client import Client
from cloudless.core.compose.plan.project_workloads import ProjectWorkloads, group_workloads, strip_slot
from cloudless.core.volumes.data_directory_selection import COPY
from cloudless.rpc.v1.volume_pb2 import ListVolumesRequest, PersistentVolume
from cloudless.rpc.v1.workload_pb2 import ListTasksRequest, ListWorkloadsRequest, Task, Workload

DeployedProject = ProjectWorkloads[Workload]


def read_deployed_project(client: Client, namespace: str, name: str = "") -> DeployedProject:
    """Read the Compose project that is deployed in a namespace. Raises Conflict if the project is not named `name`."""
    return group_workloads(namespace, list_workloads(client, namespace), name)


def list_workloads(client: Client, namespace: str) -> list[Workload]:
    request = ListWorkloadsRequest(namespace=namespace)
    return [workload for page in pages(client, LIST_WORKLOADS, request) for workload in page.workloads]


def list_tasks(client: Client, namespace: str, workload: str = "") -> list[Task]:
    """Return the tasks in a namespace, oldest first, including terminated tasks."""
    request = ListTasksRequest(namespace=namespace, workload=workload, all=True)
    tasks = (task for page in pages(client, LIST_TASKS, request) for task in page.tasks)
    return sorted(tasks, key=lambda task: task.desired.created_at_ms)


def list_volumes(client: Client, namespace: str) -> dict[str, PersistentVolume]:
    volumes = client.call(LIST_VOLUMES, ListVolumesRequest(namespace=namespace)).volumes
    return {volume.name: volume for volume in volumes if volume.state != COPY}


def list_volume_copies(client: Client, namespace: str) -> list[PersistentVolume]:
    volumes = client.call(LIST_VOLUMES, ListVolumesRequest(namespace=namespace)).volumes
    return [volume for volume in volumes if volume.state == COPY]


def list_image_volume_copies(client: Client, namespace: str) -> list[PersistentVolume]:
    """Return the leftover copies of the volumes that were created automatically for `VOLUME` paths. These copies remain
    on nodes that previously ran a service. The data that a rollback has replaced is not a leftover.
    """
    from cloudless.core.volumes.names import IMAGE_VOLUME

    copies = (copy for copy in list_volume_copies(client, namespace) if not copy.snapshot_number)
    return [copy for copy in copies if strip_slot(copy.name).endswith(f".{IMAGE_VOLUME}")]


def list_taken_volumes(client: Client, deployed: DeployedProject) -> set[str]:
    """Return the volume names that are already in use in the project's namespace. Any of these volumes may contain
    data.

    They include volumes that have lost their record, for example in a restore from a backup: such a volume is listed
    as a copy, or is not listed at all while its node is offline.
    """
    listed = client.call(LIST_VOLUMES, ListVolumesRequest(namespace=deployed.namespace)).volumes
    mounted = (mount.claim for workload in deployed.services.values() for mount in workload.record.spec.volumes)
    return {*(volume.name for volume in listed), *filter(None, mounted)}
