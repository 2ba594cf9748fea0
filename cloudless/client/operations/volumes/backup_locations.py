"""Determine which backups would survive the loss of a node."""

from __future__ import annotations

from cloudless.client.transport.rpc_catalog import LIST_VOLUME_BACKUPS
from cloudless.client.transport.sync_client import Client
from cloudless.core.text.qualified_names import qualified
from cloudless.rpc.v1.volume_backup_pb2 import ListVolumeBackupsRequest
from cloudless.rpc.v1.volume_pb2 import PersistentVolume


def has_backup_elsewhere(volume: PersistentVolume) -> bool:
    """Return whether the newest backup of a volume is stored outside the volume's node."""
    return volume.backup_target not in ("", f"node:{volume.node_id}")


def list_backups_on_node(client: Client, node_id: str) -> list[str]:
    """Return the names of the volumes whose backups a node stores."""
    listed = client.call(LIST_VOLUME_BACKUPS, ListVolumeBackupsRequest()).repositories
    stored = (info.repository for info in listed if info.state != "LOST" and info.repository.snapshots)
    return sorted({qualified(entry.namespace, entry.volume) for entry in stored if entry.target == f"node:{node_id}"})
