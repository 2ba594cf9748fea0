"""Enable and disable scheduled backups. An empty volume name or namespace selects all volumes or namespaces."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from cloudless.client.progress import warn
from cloudless.client.transport import rpc_catalog as rpc
from cloudless.client.transport.sync_client import Client
from cloudless.core.text.qualified_names import qualified
from cloudless.rpc.v1 import volume_backup_pb2 as pb


def enable_backups(
    client: Client, namespace: str, volume: str, settings: Mapping[str, Any]
) -> pb.EnableVolumeBackupsResponse:
    """Enable backups. `settings` contains fields of EnableVolumeBackupsRequest, and None keeps the current value."""
    request = pb.EnableVolumeBackupsRequest(namespace=namespace, volume=volume, **settings)
    response = client.call(rpc.ENABLE_VOLUME_BACKUPS, request)
    for warning in response.warnings:
        warn(warning)
    return response


def exclude_host_path(client: Client, namespace: str, path: str, *, undo: bool = False) -> None:
    """Record that an absolute path needs no backup, or remove that record."""
    client.call(rpc.DISABLE_VOLUME_BACKUPS, pb.DisableVolumeBackupsRequest(namespace=namespace, volume=path, undo=undo))


def disable_backups(client: Client, namespace: str, volume: str) -> None:
    request = pb.DisableVolumeBackupsRequest(namespace=namespace, volume=volume)
    for covered in client.call(rpc.DISABLE_VOLUME_BACKUPS, request).still_enabled:
        name = qualified(covered.namespace, covered.name)
        warn(f"volume {name} has more specific settings and is still backed up; run `cloudless backup disable {name}`")
