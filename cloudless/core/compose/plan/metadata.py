"""Compute the project metadata that a deployment or a removal stores."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace

from cloudless.core.compose.bind_mounts import read_annotation
from cloudless.core.compose.convert.inputs_and_outputs import DeploymentFacts
from cloudless.core.compose.plan.desired_state import DesiredProject
from cloudless.core.compose.plan.down import list_data_volumes, list_folder_volumes
from cloudless.core.compose.plan.manifests import Manifest, list_values
from cloudless.core.compose.plan.project_workloads import AnyWorkload, get_service_name
from cloudless.core.compose.project import Origin
from cloudless.core.compose.project_record import ProjectRecord
from cloudless.core.compose_labels import ONE_OFF_ANNOTATION
from cloudless.core.model.node import NODE_LABEL
from cloudless.core.volumes.names import IMAGE_VOLUME


def build_deployment_record(
    desired: DesiredProject,
    origin: Origin,
    images: Mapping[str, str],
    claims: Mapping[str, str],
    taken_volumes: Collection[str],
    facts: DeploymentFacts,
) -> ProjectRecord:
    """Return the metadata of a single deployment. Claims and a node that the deployment does not use are omitted."""
    manifests = desired.conversion.manifests.values()
    folders = set(list_values(manifests, "volumes", "folder")) & set(list_values(manifests, "volumes", "claim"))
    volumes = {name for manifest in manifests for name in list_volume_names(manifest)} - folders
    pinned_nodes = {
        ((manifest["spec"].get("placement") or {}).get("nodeSelector") or {}).get(NODE_LABEL)
        for manifest in desired.full_conversion.manifests.values()
    }
    return ProjectRecord(
        name=desired.project.name,
        origins=(origin,),
        images=images,
        claims={name: claim for name, claim in claims.items() if claim in volumes or claim in taken_volumes},
        volumes=frozenset(volumes),
        folders=frozenset(folders),
        host_path_node=facts.host_path_node if facts.host_path_node in pinned_nodes else "",
    )


def merge_records(record: ProjectRecord, deployment: ProjectRecord, services: Collection[str]) -> ProjectRecord:
    """Add the metadata of a deployment of `services` to the stored metadata."""
    return replace(
        record.add_origin(deployment.origins[0]),
        name=deployment.name,
        images=deployment.images,
        claims={**record.claims, **deployment.claims},
        volumes=record.volumes | deployment.volumes,
        folders=record.folders | deployment.folders,
        bind_mounts=deployment.bind_mounts or record.bind_mounts,
        host_path_node=record.host_path_node or deployment.host_path_node,
        removed_bind_mounts={
            service: checkout for service, checkout in record.removed_bind_mounts.items() if service not in services
        },
    )


def record_removal(record: ProjectRecord, name: str, removed: Sequence[AnyWorkload]) -> ProjectRecord:
    """Add the volumes and bind mounts of removed workloads to the metadata.

    A later `down -v` then also finds the volumes that the stored metadata does not list. After a rollback, the bind
    mounts can differ from the project's recorded choice.
    """
    services = [workload for workload in removed if ONE_OFF_ANNOTATION not in workload.record.annotations]
    mounted = {get_service_name(workload): read_annotation(workload.record.annotations) for workload in services}
    checkouts = {**record.removed_bind_mounts, **mounted}
    return replace(
        record,
        name=record.name or name,
        volumes=record.volumes | list_data_volumes(removed),
        folders=record.folders | list_folder_volumes(removed),
        removed_bind_mounts={service: checkout for service, checkout in checkouts.items() if checkout},
    )


def select_host_path_node(
    record: ProjectRecord, facts: DeploymentFacts, nodes: Collection[str], usable_memory_mb: Mapping[str, int]
) -> str:
    """Return the node for the project's host paths and external volumes, or "" if the other placement rules apply.

    A node is chosen only for a new project that has no local or only node. An earlier deployment may have written to
    the paths of any node. The choice does not depend on the load, so that `plan` and `up` agree. `usable_memory_mb`
    contains the total memory of each node that accepts containers.
    """
    if record.host_path_node:
        return record.host_path_node if record.host_path_node in nodes else ""
    if record.name or facts.deployed or facts.volumes or facts.nodes:
        return ""
    return min(usable_memory_mb, key=lambda node: (-usable_memory_mb[node], node), default="")


def list_volume_names(manifest: Manifest) -> set[str]:
    """Return the names of the persistent volumes that a manifest uses. For a workload, use `list_mounted`."""
    workload = manifest["metadata"]["name"]
    persistent = (mount for mount in manifest["spec"].get("volumes", ()) if mount.get("persistent"))
    return {mount.get("claim") or f"{workload}.{mount['name']}" for mount in persistent} | {
        f"{workload}.{IMAGE_VOLUME}"
    }
