"""List the files that a deployment would delete from volumes. This concerns volumes that are populated from a writable
folder.

The node decides which files to delete when the task starts. This module predicts that decision by comparing the
deployed and local versions of the folder, so it cannot detect files that a task has changed. Those files are kept.
"""

from __future__ import annotations

from collections.abc import Iterator

from cloudless.client.compose.deployment.cluster_facts import ClusterFacts
from cloudless.client.compose.folder_versions import read_version
from cloudless.client.compose.identity.git_checkout import list_tracked_files
from cloudless.client.compose.migration.stored_record import was_handed_back
from cloudless.client.operations.artifacts.artifact_inspection import read_heads, read_index
from cloudless.client.transport.rpc_catalog import LIST_ARTIFACTS, WHO_AM_I
from cloudless.client.transport.sync_client import Client
from cloudless.core.artifacts.file_index import Index
from cloudless.core.artifacts.index_encoding import Blob, digest_of, encode_index, list_blobs
from cloudless.core.compose.convert.inputs_and_outputs import Conversion, Folder
from cloudless.core.compose.plan.manifests import list_values
from cloudless.core.compose.safeguards.facts import FolderDeletion
from cloudless.core.compose.safeguards.folder_deletions import list_irreplaceable
from cloudless.core.identity.identity_uri import IdentityKind
from cloudless.core.volumes.database_detection import SQLITE_HEADER
from cloudless.core.volumes.folder_safeguards import predict_deletions
from cloudless.errors import CloudlessError, Denied
from cloudless.rpc.v1.artifact_pb2 import Artifact, ListArtifactsRequest
from cloudless.rpc.v1.identity_pb2 import WhoAmIRequest
from cloudless.rpc.v1.objects_pb2 import ARTIFACT_KIND_FOLDER

LISTED_FILES_MAX = 50
_HEADS_MAX = 50
_SQLITE_PAGE_BYTES_MIN = 512


def predict_folder_deletions(client: Client, cluster: ClusterFacts, conversion: Conversion) -> Iterator[FolderDeletion]:
    """Yield an entry for each volume from which `up` would delete files."""
    if was_handed_back(cluster):  # The folders have the services' latest files, and `up` asks which data to use.
        return
    claims = list_values(conversion.manifests.values(), "volumes", "claim")
    for name, folder in conversion.prerequisites.folders.items():
        if name not in claims or name not in cluster.volumes or folder.missing:
            continue
        try:
            deletion = _predict_deletion(client, cluster, folder)
        except Denied:  # A viewer can plan, but cannot deploy.
            continue
        except CloudlessError as error:
            deletion = FolderDeletion(name, folder.path, error=error.message)
        if deletion is not None:
            yield deletion


def describe_deletion(deletion: FolderDeletion) -> str:
    paths = deletion.paths
    lines = [f"  {repr(path)[1:-1]}" for path in paths[:LISTED_FILES_MAX]]
    lines += [f"  and {len(paths) - LISTED_FILES_MAX} more"] if len(paths) > LISTED_FILES_MAX else []
    heading = (
        f"these files no longer exist in {deletion.directory} and will be deleted from its volume (files created or "
        "modified by a container are kept):"
    )
    return "\n".join((heading, *lines))


def _predict_deletion(client: Client, cluster: ClusterFacts, folder: Folder) -> FolderDeletion | None:
    artifacts = client.call(LIST_ARTIFACTS, ListArtifactsRequest(namespace=cluster.namespace)).artifacts
    versions = (entry for entry in artifacts if (entry.kind, entry.name) == (ARTIFACT_KIND_FOLDER, folder.name))
    newest = next(versions, Artifact())
    digest = _find_mounted_digest(cluster, folder.name) or newest.digest  # After `down`, nothing mounts the folder.
    tree = read_version(client, cluster.namespace, folder, cluster.inventory) if digest else None
    if tree is None or digest == digest_of(encode_index(tree.index)):
        return None
    deployed = read_index(client, cluster.namespace, digest)
    candidates = predict_deletions(deployed, tree.index, lambda path: False)
    databases = _find_sqlite_files(client, cluster.namespace, digest, deployed, set(candidates))
    paths = [path for path in candidates if path not in databases]
    if not paths:
        return None
    tracked = list_tracked_files(folder.path, cluster.last_source.commit)
    is_ci_job = client.call(WHO_AM_I, WhoAmIRequest()).credential_expires_at_ms > 0
    is_pipeline = is_ci_job and newest.pushed_by.startswith(f"{IdentityKind.CI.value}/")
    irreplaceable = list_irreplaceable(paths, deployed, tree.index, tracked=tracked, is_pipeline=is_pipeline)
    return FolderDeletion(folder.name, folder.path, paths, irreplaceable)


def _find_mounted_digest(cluster: ClusterFacts, name: str) -> str:
    """Return the digest of the uploaded folder that a service has last copied into the volume `name`."""
    workloads = sorted(cluster.deployed.services.values(), key=lambda workload: -workload.record.updated_at_ms)
    mounted = (mount.folder_digest for w in workloads for mount in w.record.spec.volumes if mount.claim == name)
    return next(filter(None, mounted), "")


def _find_sqlite_files(client: Client, namespace: str, digest: str, index: Index, paths: set[str]) -> set[str]:
    """Return the SQLite databases among `paths`. Files whose size is a whole number of pages are checked first."""
    files = [entry for entry in index if entry.path in paths and entry.size_bytes >= len(SQLITE_HEADER)]
    files = sorted(files, key=lambda entry: entry.size_bytes % _SQLITE_PAGE_BYTES_MIN != 0)[:_HEADS_MAX]
    positions = {blob: position for position, blob in enumerate(list_blobs(index))}
    blob_positions = [positions[Blob(entry.sha256, entry.size_bytes)] for entry in files]
    heads = read_heads(client, namespace, digest, blob_positions)
    return {entry.path for entry, head in zip(files, heads, strict=True) if head == SQLITE_HEADER}
