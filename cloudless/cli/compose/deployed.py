"""What a cluster has of a project: its workloads by service, and what else is in its namespace."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

from cloudless.cli.client.methods import LIST_TASKS, LIST_VOLUMES, LIST_WORKLOADS
from cloudless.cli.client.paging import pages
from cloudless.cli.client.sync_client import Client
from cloudless.core.compose.names import SERVICE_ANNOTATION, name_object
from cloudless.core.compose_labels import ONE_OFF_ANNOTATION, PROJECT_LABEL
from cloudless.core.volumes.choices import COPY
from cloudless.errors import Conflict, NotFound
from cloudless.rpc.v1.objects_pb2 import RESTART_CONDITION_NEVER
from cloudless.rpc.v1.volume_pb2 import ListVolumesRequest, PersistentVolume
from cloudless.rpc.v1.workload_pb2 import ListTasksRequest, ListWorkloadsRequest, Task, Workload

NAME_ANNOTATION = "cloudless.io/compose-name"
"""The project's own name: `-n` may send two projects to one namespace."""
STOPPED_ANNOTATION = "cloudless.io/compose-stopped"
"""Of a stopped service: how many replicas it has when it runs, or PER_NODE."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Deployed:
    """`services` are by the names of the file. `foreign` are the workloads of the namespace that no project made."""

    namespace: str
    services: Mapping[str, Workload]
    one_offs: tuple[Workload, ...] = ()
    foreign: tuple[Workload, ...] = ()

    @property
    def workloads(self) -> tuple[Workload, ...]:
        return (*self.services.values(), *self.one_offs, *self.foreign)

    def choose(self, services: Sequence[str]) -> dict[str, Workload]:
        """Return the services that are named, or all, each after those it depends on. Raises NotFound."""
        if not self.services:
            raise NotFound(
                f"no Compose project is in namespace {self.namespace}",
                hint="`cloudless compose up` starts it, `cloudless compose ls` lists the deployed projects",
            )
        if unknown := [one for one in services if one not in self.services]:
            raise NotFound(
                f"service {', '.join(unknown)} is not in the cluster", hint=f"there are: {', '.join(self.services)}"
            )
        return {name: one for name, one in self.services.items() if not services or name in services}


def observe_project(client: Client, namespace: str, name: str = "") -> Deployed:
    """Return the project in a namespace. Raises Conflict if it is another than `name`."""
    found = list_workloads(client, namespace)
    own = [one for one in found if one.record.labels.get(PROJECT_LABEL) == namespace]
    others = {one.record.annotations.get(NAME_ANNOTATION, name) for one in own} - {name}
    if name and others:
        raise Conflict(
            f"namespace {namespace} has the project {min(others)}, not {name}",
            hint=f"if it is the same project, add `-p {min(others)}`; otherwise select another namespace with -n",
        )
    lasting = {one.record.name: one for one in own if ONE_OFF_ANNOTATION not in one.record.annotations}
    order = in_start_order({key: [each.workload for each in one.record.spec.after] for key, one in lasting.items()})
    return Deployed(
        namespace=namespace,
        services={service_of(lasting[key]): lasting[key] for key in order},
        one_offs=tuple(one for one in own if one.record.name not in lasting),
        foreign=tuple(one for one in found if one not in own),
    )


def require_own(deployed: Deployed, services: Iterable[str]) -> None:
    """Raise Conflict if a service would take the place of a workload that is not the project's."""
    wanted = {name_object(service) for service in services}
    if taken := [one.record.name for one in deployed.foreign if one.record.name in wanted]:
        raise Conflict(
            f"namespace {deployed.namespace} has a workload {', '.join(taken)} that is not this project's",
            hint="choose another name by -p, or delete the workload",
        )


def in_start_order(awaited: Mapping[str, Sequence[str]]) -> list[str]:
    """Return the keys, each after those that it awaits."""
    order: list[str] = []
    begun: set[str] = set()

    def add(name: str) -> None:
        if name in awaited and name not in begun:
            begun.add(name)
            for other in awaited[name]:
                add(other)
            order.append(name)

    for name in awaited:
        add(name)
    return order


def service_of(workload: Workload) -> str:
    return workload.record.annotations.get(SERVICE_ANNOTATION, workload.record.name)


def is_stopped(workload: Workload) -> bool:
    """Return whether `compose stop` has stopped it, and nobody has scaled it since."""
    return STOPPED_ANNOTATION in workload.record.annotations and not workload.record.spec.replicas


def has_ended(workload: Workload) -> bool:
    """Return whether a task of it has ended, and none will take its place."""
    seen = workload.summary
    never = workload.record.spec.restart_policy.condition == RESTART_CONDITION_NEVER
    return seen.state in ("COMPLETED", "FAILED") or (never and seen.completed + seen.failed > 0)


def mounts(workload: Workload, volume: str) -> bool:
    """Return whether the workload's tasks get the persistent volume of that name."""
    return strip_slot(volume) in list_mounted(workload)


def list_mounted(workload: Workload) -> set[str]:
    """Return the names, without slot numbers, of the persistent volumes that the workload's tasks can get."""
    from cloudless.core.volumes.names import IMAGE_VOLUME  # loads the model, which `ps` and `ls` do not need

    record = workload.record
    names = {mount.claim or f"{record.name}.{mount.name}" for mount in record.spec.volumes if mount.persistent}
    return names | {f"{record.name}.{IMAGE_VOLUME}"}


def strip_slot(volume: str) -> str:
    """Return `db.data` for `db.data.0`. Names without a slot number are returned unchanged."""
    name, _, slot = volume.rpartition(".")
    return name if name and slot.isdecimal() else volume


def list_workloads(client: Client, namespace: str) -> list[Workload]:
    request = ListWorkloadsRequest(namespace=namespace)
    return [one for page in pages(client, LIST_WORKLOADS, request) for one in page.workloads]


def list_tasks(client: Client, namespace: str, workload: str = "") -> list[Task]:
    """Return tasks, the ended ones too, the oldest first."""
    request = ListTasksRequest(namespace=namespace, workload=workload, all=True)
    found = (one for page in pages(client, LIST_TASKS, request) for one in page.tasks)
    return sorted(found, key=lambda one: one.desired.created_at_ms)


def list_volumes(client: Client, namespace: str) -> dict[str, PersistentVolume]:
    found = client.call(LIST_VOLUMES, ListVolumesRequest(namespace=namespace)).volumes
    return {one.name: one for one in found if one.state != COPY}


def list_image_volume_copies(client: Client, namespace: str) -> list[PersistentVolume]:
    """Return the image volumes that services have left behind on other nodes."""
    from cloudless.core.volumes.names import IMAGE_VOLUME

    found = client.call(LIST_VOLUMES, ListVolumesRequest(namespace=namespace)).volumes
    return [volume for volume in found if volume.state == COPY and strip_slot(volume.name).endswith(f".{IMAGE_VOLUME}")]


def list_taken_volumes(client: Client, deployed: Deployed) -> set[str]:
    """Return the names of the volumes that may contain data.

    They include volumes that have lost their record, for example in a restore from a backup: such a volume is listed
    as a copy, or is not listed at all while its node is offline.
    """
    listed = client.call(LIST_VOLUMES, ListVolumesRequest(namespace=deployed.namespace)).volumes
    mounted = (mount.claim for workload in deployed.services.values() for mount in workload.record.spec.volumes)
    return {*(volume.name for volume in listed), *filter(None, mounted)}
