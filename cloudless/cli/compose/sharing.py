"""Refuse what would let a second program write to a service's data, or put an old copy in their place."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress

from cloudless.cli.compose import docker
from cloudless.cli.compose.converted import Manifest
from cloudless.cli.compose.deployed import has_ended, is_stopped
from cloudless.cli.compose.deployment import Deployment
from cloudless.cli.compose.old_project import Container, list_containers
from cloudless.core.compose.convert.local_paths import is_of_system
from cloudless.core.compose.convert.placement import NODE_LABEL
from cloudless.core.compose_labels import ONE_OFF_ANNOTATION
from cloudless.errors import Conflict, Unavailable
from cloudless.rpc.v1.workload_pb2 import Workload


def require_no_orphan_beside(deployment: Deployment, orphans: Sequence[Workload], services: Collection[str]) -> None:
    """Raise Conflict if a service would begin to write where an orphan does: that may be itself, by its old name."""
    for service in services:
        before = deployment.deployed.services.get(service)
        new = _list_written(deployment.conversion.manifests[service]) - (_list_held(before) if before else set())
        for orphan in (one for one in orphans if ONE_OFF_ANNOTATION not in one.record.annotations):
            if shared := new & _list_held(orphan):
                name = orphan.record.name
                raise Conflict(
                    f"{service} would write to {min(shared)} beside {name}, which is no longer in the project",
                    hint=f"`cloudless compose up --remove-orphans` removes {name} first; the data stay",
                )


def require_no_twin(deployment: Deployment, service: str) -> None:
    """Raise Conflict if a service runs, and its own command would write to its data a second time."""
    workload = deployment.deployed.services.get(service)
    if workload is None or is_stopped(workload) or has_ended(workload) or workload.record.spec.replicas > 1:
        return
    if shared := _list_written(deployment.conversion.manifests[service], with_shared=False) & _list_held(workload):
        raise Conflict(
            f"{service} runs, and would run a second time on {min(shared)}",
            hint=f"name the command to run, or `cloudless compose stop {service}` first",
        )


def require_no_second_server(deployment: Deployment, service: str) -> None:
    """Raise Conflict if a service runs and writes to a volume that is not marked as shared."""
    workload = deployment.deployed.services.get(service)
    if workload is None or not workload.record.spec.replicas or has_ended(workload):
        return
    if claims := _list_written(deployment.conversion.manifests[service], with_shared=False) & _list_held(workload):
        raise Conflict(
            f"{service} runs, and the command would start a second database server on {min(claims)}",
            hint=f"run a client instead, or run `cloudless compose stop {service}` first",
        )


def require_no_data_covered(deployment: Deployment) -> None:
    """Raise Conflict if a service would find this machine's files where it has a volume of an inner folder now."""
    for service, manifest in deployment.conversion.manifests.items():
        before = deployment.deployed.services.get(service)
        mounted = {one.get("mountPath", ""): one for one in manifest["spec"].get("volumes", ())}
        for old in before.record.spec.volumes if before else ():
            above = [path for path in mounted if f"{old.mount_path}/".startswith(f"{path}/")]
            if not (old.claim and old.folder and above) or old.mount_path in mounted:
                continue
            outer = mounted[max(above, key=len)]
            if outer.get("folder") not in (None, old.folder):
                raise Conflict(
                    f"{service} would find this machine's files at {old.mount_path}, not those of volume {old.claim}",
                    hint=f"keep that mount, too; to do without its data, `cloudless compose down {service}` first",
                )


def require_none_in_docker(deployment: Deployment) -> None:
    """Raise Conflict if this machine's Docker runs a service of the project on the very files that it would get."""
    containers = []
    if deployment.own_node and docker.is_installed():
        with suppress(Unavailable):
            containers = list_containers(deployment.project.name)
    for one in (one for one in containers if one.runs and one.service in deployment.conversion.manifests):
        if shared := list_shared(deployment, one):
            raise Conflict(
                f"{one.service} would write to {min(shared)} beside Docker's container {one.name}",
                hint=f"`docker stop {one.name}` first, or `cloudless compose up --take-over`",
            )


def list_shared(deployment: Deployment, container: Container) -> set[str]:
    """Return the paths and volumes of this machine that both an old container and its service may write to."""
    spec = deployment.whole.manifests.get(container.service, {}).get("spec", {})
    node_id = spec.get("placement", {}).get("nodeSelector", {}).get(NODE_LABEL, deployment.own_node)
    if not node_id or node_id != deployment.own_node:
        return set()
    places = {
        one.get("volumeName") or one.get("hostPath") for one in spec.get("volumes", ()) if not one.get("readOnly")
    }
    return {one for one in container.written & places if not is_of_system(one)}


def _list_written(manifest: Manifest, *, with_shared: bool = True) -> set[str]:
    """Return in words the places that outlive a service and that it may write to."""
    volumes = (one for one in manifest["spec"].get("volumes", ()) if not one.get("readOnly"))
    volumes = (mount for mount in volumes if with_shared or not (mount.get("shared") and "claim" in mount))
    return {name for one in volumes for name in _name(*(one.get(key) for key in ("claim", "volumeName", "hostPath")))}


def _list_held(workload: Workload) -> set[str]:
    volumes = (one for one in workload.record.spec.volumes if not one.read_only)
    return {name for one in volumes for name in _name(one.claim, one.volume_name, one.host_path)}


def _name(claim: str | None, volume_name: str | None, host_path: str | None) -> Iterator[str]:
    if claim or volume_name:
        yield f"volume {claim or volume_name}"
    elif host_path and not is_of_system(host_path):
        yield host_path
