"""Record the origin, the volumes and the bind mounts of a deployment in the project's metadata."""

from __future__ import annotations

from dataclasses import replace
from functools import partial

from cloudless.client.compose.deployed_project import list_workloads, read_deployed_project
from cloudless.client.compose.deployment.prepared_project import PreparedProject
from cloudless.client.compose.identity.project_metadata import read_record, update_record
from cloudless.client.compose.identity.project_name_conflicts import verify_record
from cloudless.client.compose.identity.source_location import detect_origin
from cloudless.client.transport.read_cache import prefetch
from cloudless.client.transport.sync_client import Client
from cloudless.core.compose.plan.metadata import build_deployment_record, merge_records
from cloudless.core.compose.project_identity import list_images
from cloudless.core.compose.project_record import ProjectRecord
from cloudless.errors import Conflict


def save_record(client: Client, prepared: PreparedProject) -> None:
    """Save the metadata of this deployment in the project record. The metadata consists of the deployment's origin
    and the volumes that its services will mount.

    Raises Conflict if a conflicting deployment has happened in the meantime, for example during a build.
    """
    origin = detect_origin(client, prepared.project.directory)
    images = list_images(prepared.project)
    taken, facts = prepared.cluster.taken_volumes, prepared.inputs.facts
    addition = build_deployment_record(prepared.desired, origin, images, prepared.claims, taken, facts)

    def add_deployment(record: ProjectRecord) -> ProjectRecord:
        deployed = read_deployed_project(client, prepared.namespace, prepared.project.name)
        record = verify_record(client, prepared.options, prepared.project, deployed, record)
        merged = {**record.claims, **addition.claims}
        has_other_claims = record.claims.items() - merged.items() or len(set(merged.values())) < len(merged)
        if has_other_claims or record.bind_mounts not in (prepared.cluster.record.bind_mounts, prepared.bind_mounts):
            raise Conflict("another command deployed the project concurrently", hint="run the command again")
        return merge_records(record, replace(addition, bind_mounts=prepared.bind_mounts), prepared.conversion.manifests)

    prefetch(partial(read_record, client, prepared.namespace), partial(list_workloads, client, prepared.namespace))
    update_record(client, prepared.namespace, add_deployment)


def save_switch_to_copies(client: Client, prepared: PreparedProject) -> None:
    """Record that the project has switched to copies. Call this only after all of its services use the copies."""
    is_complete = prepared.conversion.manifests.keys() == prepared.full_conversion.manifests.keys()
    if prepared.cluster.record.bind_mounts is not None and prepared.bind_mounts is None and is_complete:
        update_record(client, prepared.namespace, lambda record: replace(record, bind_mounts=None))
