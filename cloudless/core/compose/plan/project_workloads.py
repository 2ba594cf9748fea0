"""Group the workloads of a namespace into the services, one-off tasks and foreign workloads of a Compose project.

The functions accept both API messages and core values, which have the same field names. `compose ps` can therefore use
them without loading the model.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Generic, Protocol, TypeVar

from cloudless.core.compose.dependency_order import sort_by_dependencies
from cloudless.core.compose.names import NAME_ANNOTATION, SERVICE_ANNOTATION, STOPPED_ANNOTATION, to_object_name
from cloudless.core.compose_labels import IMAGE_VOLUME, ONE_OFF_ANNOTATION, PENDING_START_ANNOTATION, PROJECT_LABEL
from cloudless.errors import Conflict, NotFound


class AnyWorkload(Protocol):
    """An `ObservedWorkload`, a workload of a view, or the `Workload` message of the API."""

    @property
    def record(self) -> Any: ...


W = TypeVar("W", bound=AnyWorkload)


@dataclass(frozen=True, kw_only=True)
class ProjectWorkloads(Generic[W]):
    """The workloads in a project's namespace.

    `services` is keyed by the service names in the Compose file, and is in start order. `foreign` contains the
    workloads that were not created by a Compose project.
    """

    namespace: str
    services: Mapping[str, W]
    one_offs: tuple[W, ...] = ()
    foreign: tuple[W, ...] = ()

    @property
    def workloads(self) -> tuple[W, ...]:
        return (*self.services.values(), *self.one_offs, *self.foreign)

    def select_for_copy(self, service: str) -> W:
        """Return the service that `exec --at` copies. Raises NotFound."""
        if not self.services:
            raise NotFound(
                f"cannot copy service {service}, because project {self.namespace} is not deployed",
                hint="run `cloudless compose up` and repeat the command, or find the backups with "
                f"`cloudless backup list -n {self.namespace}` and get their files with `cloudless backup download`",
            )
        return self.select([service])[service]

    def select(self, services: Sequence[str]) -> dict[str, W]:
        """Return the given services in dependency order, or all services if none are given. Raises NotFound."""
        if not self.services:
            raise NotFound(
                f"project {self.namespace} is not deployed",
                hint="run `cloudless compose up` to deploy the project, or `cloudless compose ls` to list the "
                "deployed projects",
            )
        if unknown := [service for service in services if service not in self.services]:
            raise NotFound(
                f"service {', '.join(unknown)} is not deployed",
                hint=f"choose one of the deployed services: {', '.join(self.services)}",
            )
        return {name: workload for name, workload in self.services.items() if not services or name in services}


def group_workloads(namespace: str, workloads: Sequence[W], name: str = "") -> ProjectWorkloads[W]:
    """Group the workloads of a namespace. Raises Conflict if they belong to a project that is not named `name`."""
    own = [workload for workload in workloads if workload.record.labels.get(PROJECT_LABEL) == namespace]
    other_projects = {workload.record.annotations.get(NAME_ANNOTATION, name) for workload in own} - {name}
    if name and other_projects:
        raise Conflict(
            f"namespace {namespace} contains project {min(other_projects)}, not project {name}",
            hint=f"to use the deployed project, add `-p {min(other_projects)}`; to use another namespace, add -n",
        )
    long_running = {
        workload.record.name: workload for workload in own if ONE_OFF_ANNOTATION not in workload.record.annotations
    }
    order = sort_by_dependencies({key: list_awaited(workload) for key, workload in long_running.items()})
    return ProjectWorkloads(
        namespace=namespace,
        services={get_service_name(long_running[key]): long_running[key] for key in order},
        one_offs=tuple(workload for workload in own if workload.record.name not in long_running),
        foreign=tuple(workload for workload in workloads if workload.record.labels.get(PROJECT_LABEL) != namespace),
    )


def list_awaited(workload: AnyWorkload) -> list[str]:
    """Return the names of the workloads that must start before this workload."""
    return [dependency.workload for dependency in workload.record.spec.after]


def get_service_name(workload: AnyWorkload) -> str:
    return str(workload.record.annotations.get(SERVICE_ANNOTATION, workload.record.name))


def is_stopped(workload: AnyWorkload) -> bool:
    """Return whether the workload was stopped by `compose stop` and has not been scaled since."""
    return STOPPED_ANNOTATION in workload.record.annotations and not workload.record.spec.replicas


def has_pending_start(workload: AnyWorkload) -> bool:
    """Return whether the leader will start this stopped workload when its dependencies are ready."""
    return is_stopped(workload) and PENDING_START_ANNOTATION in workload.record.annotations


def mounts_volume(workload: AnyWorkload, volume: str) -> bool:
    """Return whether the workload mounts the given persistent volume."""
    return strip_slot(volume) in list_mounted(workload)


def list_mounted(workload: AnyWorkload) -> set[str]:
    """Return the names of the workload's persistent volumes, without the slot number suffix."""
    record = workload.record
    names = {mount.claim or f"{record.name}.{mount.name}" for mount in record.spec.volumes if mount.persistent}
    return names | {f"{record.name}.{IMAGE_VOLUME}"}


def strip_slot(volume: str) -> str:
    """Remove the slot number from a volume name, so that `db.data.0` becomes `db.data`.

    A name without a slot number is returned unchanged.
    """
    name, _, slot = volume.rpartition(".")
    return name if name and slot.isdecimal() else volume


def require_no_foreign_workload(deployed: ProjectWorkloads[W], services: Iterable[str]) -> None:
    """Raise Conflict if a Compose service has the same name as a workload outside the project."""
    names = {to_object_name(service) for service in services}
    if conflicts := [workload.record.name for workload in deployed.foreign if workload.record.name in names]:
        raise Conflict(
            f"namespace {deployed.namespace} already contains workload {', '.join(conflicts)}, which does not belong "
            "to this project",
            hint="choose another project name with -p, or delete the workload",
        )
