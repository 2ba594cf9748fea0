"""Find the volume that a name from a Compose file refers to."""

from __future__ import annotations

from contextlib import suppress

from cloudless.client.compose.identity.project_metadata import read_record
from cloudless.client.operations.backups.volumes.backups import list_backups
from cloudless.client.transport import rpc_catalog as rpc
from cloudless.client.transport.sync_client import Client
from cloudless.core.compose.names import to_object_name
from cloudless.core.compose.project import Project
from cloudless.core.compose.volume_claims import assign_claims, list_volume_names
from cloudless.errors import Denied, Unavailable
from cloudless.rpc.v1.common_pb2 import ReadOptions
from cloudless.rpc.v1.volume_pb2 import ListVolumesRequest


def list_known_names(client: Client, namespace: str, read: ReadOptions) -> set[str]:
    """Return the names of all volumes that the caller can see, even if only their backups or settings remain."""
    names: set[str] = set()
    with suppress(Denied):
        for deleted in (False, True):
            request = ListVolumesRequest(read=read, namespace=namespace, deleted=deleted)
            names.update(volume.name for volume in client.call(rpc.LIST_VOLUMES, request).volumes)
        backups = list_backups(client, namespace, read=read)
        names.update(info.repository.volume for info in backups.repositories)
        names.update(policy.volume for policy in backups.policies)
    return names


def find_volume_name(client: Client, namespace: str, name: str, project: Project | None, read: ReadOptions) -> str:
    """Return the volume with this name, Compose key or Docker name, or "" if there is none."""
    known = list_known_names(client, namespace, read)
    if name in known:
        return name
    claim = to_object_name(name)
    declared = list_volume_names(project) if project else {}
    if project is not None and (docker_name := declared.get(name, name)) in declared.values():
        try:
            claim = assign_claims(project, known, read_record(client, namespace).claims)[docker_name]
        except Unavailable:  # The record needs a quorum, which a command with stale reads does not.
            return ""
    return claim if claim in known else ""
