"""Find the volume that a name from a Compose file refers to."""

from __future__ import annotations

from cloudless.client.compose.identity.project_metadata import read_record
from cloudless.client.transport.sync_client import Client
from cloudless.core.compose.names import to_object_name
from cloudless.core.compose.project import Project
from cloudless.core.compose.volume_claims import assign_claims, list_volume_names
from cloudless.errors import Unavailable
from cloudless.rpc.v1.common_pb2 import ReadOptions


def find_volume_name(
    client: Client, namespace: str, name: str, project: Project | None, known: set[str], read: ReadOptions
) -> str:
    """Return the volume among the `known` ones that has this name, Compose key or Docker name, or ""."""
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
