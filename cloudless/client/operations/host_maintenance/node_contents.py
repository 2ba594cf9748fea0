"""List what the cluster stores and runs on a node."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from cloudless.client.operations.artifacts.stored_artifacts import KindName, list_artifacts
from cloudless.client.operations.backups.volumes.backups import list_backups
from cloudless.client.operations.host_maintenance.evacuation import list_live_tasks
from cloudless.client.operations.volumes.volume_lookup import list_deleted, list_volumes
from cloudless.client.transport.sync_client import Client
from cloudless.core.backups.volumes.storage_nodes import LOCATION_PREFIX
from cloudless.core.state.cluster_view import Task
from cloudless.core.text.qualified_names import qualified
from cloudless.core.volumes.data_directory_selection import COPY
from cloudless.rpc.v1.objects_pb2 import BackupRepository
from cloudless.rpc.v1.volume_pb2 import PersistentVolume

_ARTIFACT_KINDS: tuple[KindName, ...] = ("image", "folder")


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeContents:
    """The contents of a node.

    `standbys` are the volumes whose standby is on the node, and `leftovers` are unused copies and deleted volumes.
    `artifacts` describes the pushed images and folders that have a version which no other node can provide.
    `data_owners` are the workloads that have left data in host paths or Docker volumes. The caller sets them.
    """

    tasks: Sequence[Task] = ()
    volumes: Sequence[PersistentVolume] = ()
    standbys: Sequence[PersistentVolume] = ()
    leftovers: Sequence[PersistentVolume] = ()
    repositories: Sequence[BackupRepository] = ()
    artifacts: Sequence[str] = ()
    data_owners: Sequence[str] = ()


def read_contents(client: Client, node_id: str) -> NodeContents:
    volumes = list_volumes(client)
    stored = [volume for volume in volumes if volume.node_id == node_id and volume.id]
    deleted = [volume for volume in list_deleted(client) if volume.node_id == node_id]
    return NodeContents(
        tasks=[task for task in list_live_tasks(client, node_id) if task.wanted],
        volumes=[volume for volume in stored if volume.state != COPY],
        standbys=[volume for volume in volumes if volume.standby.node_id == node_id],
        leftovers=[*(volume for volume in stored if volume.state == COPY), *deleted],
        repositories=list_repositories(client, node_id),
        artifacts=list_sole_artifacts(client, node_id),
    )


def list_repositories(client: Client, node_id: str) -> list[BackupRepository]:
    """Return the repositories on a node that contain backups, or are receiving their first backup."""
    stored = (info.repository for info in list_backups(client, "").repositories if info.state != "LOST")
    on_node = (repository for repository in stored if repository.target == LOCATION_PREFIX + node_id)
    return [entry for entry in on_node if (entry.snapshots or entry.backup.phase) and not entry.deleting]


def list_sole_artifacts(client: Client, node_id: str) -> list[str]:
    return [
        f"{kind} {qualified(artifact.namespace, artifact.name)}"
        for kind in _ARTIFACT_KINDS
        for artifact in list_artifacts(client, kind)
        if node_id in artifact.required_node_ids
    ]
