"""Reject a deployment whose services would write to the same files as a running local Docker container."""

from __future__ import annotations

from contextlib import suppress

from cloudless.client.compose import docker_cli
from cloudless.client.compose.deployment.cluster_facts import ClusterFacts
from cloudless.client.compose.deployment.prepared_project import PreparedProject
from cloudless.client.compose.migration.local_docker.docker_project import Container, list_containers
from cloudless.core.compose.convert.inputs_and_outputs import Conversion
from cloudless.core.compose.convert.local_paths import is_system_path
from cloudless.core.compose.convert.placement import NODE_LABEL
from cloudless.errors import Conflict, Unavailable


def require_no_docker_writer(prepared: PreparedProject) -> None:
    """Raise Conflict if a local Docker container and a cluster service would write to the same files."""
    containers = []
    if prepared.cluster.own_node and docker_cli.is_installed():
        with suppress(Unavailable):
            containers = list_containers(prepared.project.name)
    for container in (
        container
        for container in containers
        if container.is_running and container.service in prepared.conversion.manifests
    ):
        if shared := list_shared_mounts(prepared.cluster, prepared.full_conversion, container):
            raise Conflict(
                f"service {container.service} would write to {min(shared)} at the same time as Docker container "
                f"{container.name}",
                hint=f"run `docker stop {container.name}` first, or use `cloudless compose up --take-over`",
            )


def list_shared_mounts(cluster: ClusterFacts, full_conversion: Conversion, container: Container) -> set[str]:
    """Return the writable mounts that a local Docker container shares with the cluster service that replaces it."""
    spec = full_conversion.manifests.get(container.service, {}).get("spec", {})
    node_id = spec.get("placement", {}).get("nodeSelector", {}).get(NODE_LABEL, cluster.own_node)
    if not node_id or node_id != cluster.own_node:
        return set()
    locations = {
        mount.get("volumeName") or mount.get("hostPath")
        for mount in spec.get("volumes", ())
        if not mount.get("readOnly")
    }
    return {location for location in container.writable_mounts & locations if not is_system_path(location)}
