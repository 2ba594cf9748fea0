"""Read the processes, images, ports and resource usage of services, for `compose top`, `images`, `port` and `stats`."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from cloudless.client.compose.deployed_project import DeployedProject
from cloudless.client.compose.service_tasks.selection import (
    ServiceTask,
    get_running_replicas,
    list_active_tasks,
    select_running,
)
from cloudless.client.operations.tasks.agent_requests import get_image, list_processes
from cloudless.client.operations.tasks.queries import read_task_usage
from cloudless.client.progress import warn
from cloudless.client.transport.sync_client import Client
from cloudless.core.compose.plan.project_workloads import get_service_name
from cloudless.core.model.service import ALL_ADDRESSES
from cloudless.errors import NotFound
from cloudless.rpc.v1.exec_pb2 import GetTaskImageResponse
from cloudless.rpc.v1.objects_pb2 import EXECUTOR_KIND_PROCESS, PORT_PROTOCOL_UDP, Port
from cloudless.rpc.v1.usage_pb2 import ReadTaskUsageResponse, Usage
from cloudless.rpc.v1.workload_pb2 import Task, Workload

USAGE_ATTEMPTS = 4


class ServiceProcess(NamedTuple):
    task: ServiceTask
    columns: dict[str, str]


class ServiceImage(NamedTuple):
    """The image of a task. `task_id` and `details` are empty for a service without a running container."""

    service: str
    task_id: str
    name: str
    details: GetTaskImageResponse


class ServiceUsage(NamedTuple):
    service: str
    entry: ReadTaskUsageResponse.Entry


def list_service_processes(client: Client, tasks: Sequence[ServiceTask]) -> Iterator[ServiceProcess]:
    for task in select_running(tasks):
        if not _is_container(task):
            warn(f"skipped {task.id} because it is a process, not a container")
            continue
        try:
            yield from (ServiceProcess(task, columns) for columns in list_processes(client, task.id))
        except NotFound:  # The task has just exited.
            continue


def list_service_images(client: Client, workloads: Sequence[Workload]) -> list[ServiceImage]:
    images = []
    for task in filter(_is_container, select_running(list_active_tasks(client, workloads))):
        try:
            images.append(ServiceImage(task.service, task.id, task.task.desired.spec.image, get_image(client, task.id)))
        except NotFound:  # The task has just exited.
            continue
    listed = {image.service for image in images}
    images += [
        ServiceImage(get_service_name(workload), "", workload.record.spec.image, GetTaskImageResponse())
        for workload in workloads
        if get_service_name(workload) not in listed and workload.record.spec.image
    ]
    return sorted(images, key=lambda image: image.service)


def read_service_usage(
    client: Client,
    namespace: str,
    workloads: Sequence[Workload],
    *,
    include_idle: bool = False,
    warn_if_silent: bool = True,
) -> list[ServiceUsage]:
    """Return the usage of each task. With `include_idle`, a service without one gets an entry with unknown usage."""
    services = {workload.record.name: get_service_name(workload) for workload in workloads}
    response = read_task_usage(client, namespace)
    used_nodes = {entry.node_id for entry in response.tasks if entry.workload in services}
    if warn_if_silent and (silent := sorted(used_nodes.intersection(response.silent_node_ids))):
        warn(
            f"the usage of the containers on node {', '.join(silent)} is unknown because the node did not respond "
            "in time"
        )
    idle = services.keys() - {entry.workload for entry in response.tasks} if include_idle else ()
    unknown = (
        ReadTaskUsageResponse.Entry(workload=name, usage=Usage(cpu_millicores=-1, memory_bytes=-1)) for name in idle
    )
    entries = sorted((*response.tasks, *unknown), key=lambda entry: (entry.workload, entry.slot))
    return [ServiceUsage(services[entry.workload], entry) for entry in entries if entry.workload in services]


def read_complete_usage(
    client: Client, namespace: str, workloads: Sequence[Workload], *, include_idle: bool = False
) -> tuple[list[ServiceUsage], list[ServiceUsage]]:
    """Repeat the request while a running task has no values, because a busy node can miss the coordinator's timeout.

    Return the usage of all tasks, and the tasks that may be running but could not be measured.
    """
    expected = {task.id for task in list_active_tasks(client, workloads) if task.task.state in ("RUNNING", "UNKNOWN")}
    known: dict[str, Usage] = {}
    for _ in range(USAGE_ATTEMPTS):
        rows = read_service_usage(client, namespace, workloads, include_idle=include_idle, warn_if_silent=False)
        for _, entry in rows:
            earlier = known.get(entry.task_id)
            if earlier is not None and (earlier.cpu_millicores >= 0 or entry.usage.memory_bytes < 0):
                entry.usage.CopyFrom(earlier)
            known[entry.task_id] = entry.usage
        running = [row for row in rows if row.entry.task_id in expected]
        if all(row.entry.usage.cpu_millicores >= 0 for row in running):
            break
    return rows, [row for row in running if row.entry.usage.memory_bytes < 0]


def get_public_address(
    client: Client, deployed: DeployedProject, service: str, port_number: int, protocol: str, index: int | None
) -> str:
    """Return the HOST:PORT at which a container port is reachable from outside the cluster. Raises NotFound."""
    workload = deployed.select([service])[service]
    task = get_running_replicas(client, workload, index)[0].task
    addresses = {
        f"{port.container_port or port.host_port}/{'udp' if port.protocol == PORT_PROTOCOL_UDP else 'tcp'}": address
        for port in task.desired.spec.ports
        if (address := _find_public_address(workload, task, port))
    }
    if (requested := f"{port_number}/{protocol}") not in addresses:
        raise NotFound(
            f"service {get_service_name(workload)} does not publish container port {requested}",
            hint=f"the published container ports are {', '.join(addresses)}"
            if addresses
            else _suggest_publishing(deployed, workload, requested),
        )
    return addresses[requested]


def _suggest_publishing(deployed: DeployedProject, workload: Workload, port: str) -> str:
    container = workload.record.spec.container
    for service, other in deployed.services.items():
        if container.sidecar_of.network and other.record.name == container.sidecar_of.workload:
            return f"the service uses the network of service {service}; run `cloudless compose port {service} {port}`"
    if container.internal_only:
        return (
            "no port is published because all networks of the service are internal; add a network that is not internal"
        )
    return "add the port to the service's `ports`, or connect with `cloudless workload port-forward`"


def _find_public_address(workload: Workload, task: Task, port: Port) -> str:
    for service_port in workload.record.spec.service.ports:
        if service_port.name == port.name and service_port.published:
            is_bound = service_port.published_address not in ("", ALL_ADDRESSES)
            return f"{service_port.published_address if is_bound else task.observed.host}:{service_port.published}"
    return f"{task.observed.host}:{port.host_port}" if port.host_port else ""


def _is_container(task: ServiceTask) -> bool:
    return task.task.desired.spec.executor != EXECUTOR_KIND_PROCESS
