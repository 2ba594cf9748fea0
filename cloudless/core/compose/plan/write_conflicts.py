"""Reject deployments and one-off commands after which a second process would write to a service's data."""

from __future__ import annotations

from collections.abc import Iterator

from cloudless.core.compose.convert.local_paths import is_system_path
from cloudless.core.compose.plan.desired_state import DesiredProject
from cloudless.core.compose.plan.manifests import Manifest
from cloudless.core.compose.plan.observed_state import ObservedProject, ObservedWorkload
from cloudless.core.compose.plan.project_workloads import is_stopped
from cloudless.core.compose.plan.up import list_orphans
from cloudless.core.compose_labels import ONE_OFF_ANNOTATION
from cloudless.errors import Conflict


def require_no_orphan_writer(desired: DesiredProject, observed: ObservedProject) -> None:
    """Raise Conflict if a service and an orphaned workload would write to the same volume or path.

    The orphan may be the same service under its previous name.
    """
    orphans = list_orphans(desired, observed)
    for service in desired.conversion.manifests:
        before = observed.services.get(service)
        new = _list_manifest_writes(desired.conversion.manifests[service]) - (
            _list_workload_writes(before) if before else set()
        )
        for orphan in (workload for workload in orphans if ONE_OFF_ANNOTATION not in workload.record.annotations):
            if shared := new & _list_workload_writes(orphan):
                name = orphan.record.name
                raise Conflict(
                    f"service {service} and orphaned service {name} (no longer in the project) would both write to "
                    f"{min(shared)}",
                    hint=f"to replace {name}, run `cloudless up --remove-orphans`, which does not delete its data",
                )


def require_no_second_instance(desired: DesiredProject, observed: ObservedProject, service: str) -> None:
    """Raise Conflict if a second instance of a running service would write to the same data."""
    workload = observed.services.get(service)
    if workload is None or is_stopped(workload) or workload.has_exited or workload.record.spec.replicas > 1:
        return
    if shared := _list_manifest_writes(
        desired.conversion.manifests[service], with_shared=False
    ) & _list_workload_writes(workload):
        raise Conflict(
            f"service {service} is already running, and a second instance would also write to {min(shared)}",
            hint="specify a command to run instead of the service's default command, or stop the service "
            f"first with `cloudless compose stop {service}`",
        )


def require_no_second_server(desired: DesiredProject, observed: ObservedProject, service: str) -> None:
    """Raise Conflict if a one-off command would start a second database server on a volume. This applies if the service
    is running and writes to a volume that is not marked as shared.
    """
    workload = observed.services.get(service)
    if workload is None or not workload.record.spec.replicas or workload.has_exited:
        return
    if claims := _list_manifest_writes(
        desired.conversion.manifests[service], with_shared=False
    ) & _list_workload_writes(workload):
        raise Conflict(
            f"service {service} is already running, and the command would start a second database server on "
            f"{min(claims)}",
            hint="run a database client instead of a second server, or stop the running server first with "
            f"`cloudless compose stop {service}`",
        )


def _list_manifest_writes(manifest: Manifest, *, with_shared: bool = True) -> set[str]:
    """Return the persistent volumes and host paths that a manifest mounts read-write, as human-readable strings."""
    volumes = (mount for mount in manifest["spec"].get("volumes", ()) if not mount.get("readOnly"))
    volumes = (mount for mount in volumes if with_shared or not (mount.get("shared") and "claim" in mount))
    return {
        name
        for mount in volumes
        for name in _describe_location(*(mount.get(key) for key in ("claim", "volumeName", "hostPath")))
    }


def _list_workload_writes(workload: ObservedWorkload) -> set[str]:
    volumes = (mount for mount in workload.record.spec.volumes if not mount.read_only)
    return {name for mount in volumes for name in _describe_location(mount.claim, mount.volume_name, mount.host_path)}


def _describe_location(claim: str | None, volume_name: str | None, host_path: str | None) -> Iterator[str]:
    if claim or volume_name:
        yield f"volume {claim or volume_name}"
    elif host_path and not is_system_path(host_path):
        yield host_path
