"""Name the cluster and the project that a command acts on, and enforce the project's cluster binding."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from cloudless.client.compose.project_options import ProjectOptions
from cloudless.client.operations.cluster.binding_id import read_binding_id
from cloudless.client.progress import warn
from cloudless.client.transport.read_cache import prefetch
from cloudless.client.transport.rpc_catalog import GET_STATUS
from cloudless.client.transport.sync_client import Client
from cloudless.core.compose.names import to_object_name
from cloudless.core.compose.project import Project
from cloudless.core.compose.safeguards.cluster_binding import (
    find_drill_mismatch,
    is_drill_id,
    require_bound_cluster_or_drill,
)
from cloudless.errors import Conflict
from cloudless.rpc.v1.cluster_pb2 import GetStatusRequest

NamespaceRead = Callable[[Client, str], object]
"""A function that reads from the namespace of a project."""


def verify_target(client: Client, choice: ProjectOptions, project: Project | None, *later_reads: NamespaceRead) -> None:
    """Raise Conflict if the project belongs to another cluster. Only the first call for `choice` checks that.

    `later_reads` are prefetched in the same round trip.
    """
    reads = [partial(read, client, choice.resolve_namespace(project)) for read in later_reads]
    if choice.is_verified:
        return prefetch(*reads)
    local = project or choice.find_outline()
    bindings = local.inputs.bindings if local else ()
    if not (bindings or choice.announce):
        prefetch(*reads)
    else:
        read_status = partial(client.call, GET_STATUS, GetStatusRequest())
        prefetch(read_status, *reads)
        binding_id = read_binding_id(read_status())
        if choice.announce:
            choice.announce(binding_id, _describe_project(choice, project))
        require_bound_cluster_or_drill(bindings, binding_id)
        if mismatch := find_drill_mismatch(bindings, binding_id):
            _review_mismatch(choice, mismatch, binding_id)
    choice.is_verified = True


def _review_mismatch(choice: ProjectOptions, mismatch: Conflict, binding_id: str) -> None:
    """Reading the real cluster instead of the drill needs a confirmation, because a failed drill would seem to pass."""
    if choice.is_read_only and is_drill_id(binding_id):
        warn(mismatch.message)
    elif choice.confirm_drill:
        choice.confirm_drill(mismatch)
    else:
        raise mismatch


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
