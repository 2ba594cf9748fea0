"""Prevent Compose commands from modifying an unrelated project that has the same name."""

from __future__ import annotations

from cloudless.client.compose.deployed_project import (
    DeployedProject,
    list_volumes,
    list_workloads,
    read_deployed_project,
)
from cloudless.client.compose.identity.project_metadata import read_record
from cloudless.client.compose.identity.source_location import detect_origin
from cloudless.client.compose.identity.target import NamespaceRead, verify_target
from cloudless.client.compose.project_options import ProjectOptions
from cloudless.client.transport.read_cache import reuse_reads
from cloudless.client.transport.rpc_catalog import WHO_AM_I
from cloudless.client.transport.sync_client import Client
from cloudless.core.compose.plan.project_workloads import strip_slot
from cloudless.core.compose.project import Origin, Project
from cloudless.core.compose.project_identity import (
    find_mismatch,
    find_unrecorded_mismatch,
    is_known_origin,
    list_images,
    shorten_image,
)
from cloudless.core.compose.project_record import ProjectRecord
from cloudless.errors import Conflict
from cloudless.rpc.v1.identity_pb2 import WhoAmIRequest


def open_project(
    client: Client, choice: ProjectOptions, project: Project | None, *later_reads: NamespaceRead
) -> tuple[DeployedProject, ProjectRecord]:
    """Read a deployed Compose project and its metadata record, and verify that the command is allowed to modify the
    project.

    Raises Conflict if the namespace contains a different project, or the project belongs to another cluster.
    `later_reads` are prefetched, for a caller that is inside `reuse_reads`.
    """
    with reuse_reads():
        verify_target(client, choice, project, list_workloads, read_record, _read_caller, *later_reads)
        namespace = choice.resolve_namespace(project)
        deployed = read_deployed_project(client, namespace, project.name if project else choice.name)
        return deployed, verify_record(client, choice, project, deployed, read_record(client, namespace))


def _read_caller(client: Client, namespace: str) -> None:
    client.call(WHO_AM_I, WhoAmIRequest())


def verify_record(
    client: Client, choice: ProjectOptions, project: Project | None, deployed: DeployedProject, record: ProjectRecord
) -> ProjectRecord:
    """Verify that the deployed Compose project belongs to the local `project`, and is not an unrelated project with the
    same name. Return the project record to use. Raises Conflict if `record` belongs to a different project.

    A project without any remaining services or volumes no longer reserves its name. In that case, return an empty
    record.
    """
    name = project.name if project else choice.name or record.name
    mismatch = (
        "" if choice.same_project or choice.preview else _find_mismatch(client, choice, project, deployed, record)
    )
    if not mismatch:
        return record.rename(name) if record.name else record
    volumes = {strip_slot(volume) for volume in list_volumes(client, deployed.namespace)}
    if not deployed.services and volumes.isdisjoint(record.volumes | record.folders):
        return ProjectRecord()
    source = (
        f" (that project was last deployed by {record.origins[0].user} from {record.origins[0]})"
        if record.origins
        else ""
    )
    raise Conflict(
        f"namespace {deployed.namespace} already contains a different Compose project named "
        f"{record.name or name}{source}: {mismatch}",
        hint="rename your project with -p or the `name` field in the Compose file, or add --same-project to "
        "update the deployed project",
    )


def describe_unknown_origin(
    client: Client, choice: ProjectOptions, project: Project | None, record: ProjectRecord
) -> str:
    """Return a description if the project has never been deployed from this checkout, or "" otherwise.

    In that case, only the matching services suggest that the checkout contains the deployed project.
    """
    if project is None or choice.same_project or choice.preview or not record.origins:
        return ""
    origin = detect_origin(client, project.directory)
    if is_known_origin(origin, record.origins) or _is_fresh_checkout(client, choice, project, origin, record):
        return ""
    latest = record.origins[0]
    return f"project {record.name} was last deployed by {latest.user} from {latest}, and never from this directory"


def _is_fresh_checkout(
    client: Client, choice: ProjectOptions, project: Project, origin: Origin, record: ProjectRecord
) -> bool:
    """Recognize a checkout without a remote by its Git history, or by a CI credential that is bound to the project."""
    # These modules load the model, which would slow down `exec` and `cp`.
    from cloudless.client.compose.identity.git_checkout import shares_history
    from cloudless.client.compose.releases.history import list_releases, read_source

    namespace = choice.resolve_namespace(project)
    caller = client.call(WHO_AM_I, WhoAmIRequest())
    if caller.credential_expires_at_ms and namespace in caller.namespaces:
        return True
    if not origin.path or all(origin.path != known.path for known in record.origins):
        return False
    releases = list_releases(client, namespace)
    return any(shares_history(project.directory, read_source(release)) for release in releases[:1])


def _find_mismatch(
    client: Client, choice: ProjectOptions, project: Project | None, deployed: DeployedProject, record: ProjectRecord
) -> str:
    name = project.name if project else choice.name
    if record.name and name and name != record.name:
        return f"your project is named {name}"
    project = project or choice.find_local_project(record.name or name)
    if project is None:
        return ""
    if not record.origins:
        images = {name: shorten_image(workload.record.spec.image) for name, workload in deployed.services.items()}
        return find_unrecorded_mismatch(list_images(project), images)
    # The record may still list services that have been removed.
    images = {name: image for name, image in record.images.items() if name in (deployed.services or record.images)}
    return find_mismatch(detect_origin(client, project.directory), list_images(project), record.origins, images)
