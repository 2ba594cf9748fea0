"""Read the volumes and the locations of their backups for `cluster doctor`."""

from __future__ import annotations

from cloudless.client.operations.previews import list_previews
from cloudless.client.operations.volumes.backup_locations import has_backup_elsewhere
from cloudless.client.operations.volumes.volume_lookup import list_volumes
from cloudless.client.transport.sync_client import Client
from cloudless.core.monitoring.doctor.facts import VolumeFacts
from cloudless.core.text.qualified_names import qualified
from cloudless.errors import CloudlessError
from cloudless.ports import Credentials
from cloudless.rpc.v1.common_pb2 import CONSISTENCY_STALE, ReadOptions

_STATES_WITH_DATA = ("IN_USE", "FREE", "MOVING", "OFFLINE")


def gather_volumes(serving: list[str], timeout_s: float, credentials: Credentials | None) -> tuple[VolumeFacts, ...]:
    """Return the volumes on the disks of nodes, or an empty tuple if no coordinator responds."""
    if not serving:
        return ()
    try:
        with Client(serving, timeout_s, credentials) as client:
            volumes = list_volumes(client, read=ReadOptions(consistency=CONSISTENCY_STALE))
            previews = list_previews(client, read=ReadOptions(consistency=CONSISTENCY_STALE)).previews
    except CloudlessError:
        return ()
    disposable = {preview.record.namespace for preview in previews}
    return tuple(
        VolumeFacts(
            name=qualified(volume.namespace, volume.name),
            node_id=volume.node_id,
            has_backup=bool(volume.backup_target),
            has_backup_elsewhere=has_backup_elsewhere(volume),
        )
        for volume in volumes
        if volume.state in _STATES_WITH_DATA and not volume.drive and volume.namespace not in disposable
    )
