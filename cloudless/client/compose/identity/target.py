"""Name the cluster and the project that a command acts on, and enforce the project's cluster binding."""

from __future__ import annotations

from cloudless.client.compose.project_options import ProjectOptions
from cloudless.client.transport.rpc_catalog import GET_STATUS
from cloudless.client.transport.sync_client import Client
from cloudless.core.compose.names import to_object_name
from cloudless.core.compose.project import Project
from cloudless.core.compose.safeguards.cluster_binding import require_bound_cluster
from cloudless.rpc.v1.cluster_pb2 import GetStatusRequest


def verify_target(client: Client, choice: ProjectOptions, project: Project | None) -> None:
    """Raise Conflict if the project belongs to another cluster. Only the first call for `choice` has an effect."""
    if choice.is_verified:
        return
    local = project or choice.find_outline()
    bindings = local.inputs.bindings if local else ()
    if bindings or choice.announce:
        cluster_id = client.call(GET_STATUS, GetStatusRequest()).header.cluster_id
        if choice.announce:
            choice.announce(cluster_id, _describe_project(choice, project))
        require_bound_cluster(bindings, cluster_id)
    choice.is_verified = True


def _describe_project(choice: ProjectOptions, project: Project | None) -> str:
    namespace = choice.resolve_project_namespace(project)
    name = project.name if project else choice.name or namespace
    parts = [f"project {name}"]
    if namespace not in (name, to_object_name(name)):
        parts.append(f"namespace {namespace}")
    if choice.preview:
        parts.append(f"preview {choice.preview}")
    if project:
        parts.append(f"files: {', '.join(project.inputs.read_files)}")
    return ", ".join(parts)
