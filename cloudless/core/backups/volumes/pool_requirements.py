"""Find the volumes that must move into their node's pool, because they are backed up from snapshots."""

from __future__ import annotations

from collections.abc import Iterator

from cloudless.core.backups.volumes import catalog
from cloudless.core.backups.volumes.methods import SNAPSHOT, list_captured_together
from cloudless.core.model import SwitchKind, VolumeRecord
from cloudless.core.state.cluster_view import View
from cloudless.core.volumes.standby_state import find_switch
from cloudless.core.volumes.volume_lookup import find_volume


def list_snapshot_volumes(view: View) -> Iterator[VolumeRecord]:
    for policy in catalog.list_policies(view):
        if policy.enabled and policy.method == SNAPSHOT:
            stored = find_volume(view, policy.namespace, policy.volume)
            if stored is not None and stored.record.node_id:
                yield stored.record


def needs_pool(view: View, volume: VolumeRecord) -> bool:
    """Snapshots are used only if all volumes of a backup are in the pool."""
    return any(
        volume.id == other.id
        for selected in list_snapshot_volumes(view)
        for other in list_captured_together(view, selected)
    )


def list_unpooled(view: View, volume: VolumeRecord) -> list[VolumeRecord]:
    """Return the volumes of a backup whose directories are outside the pool."""
    node = view.nodes.get(volume.node_id)
    directories = node.info.volumes if node is not None and node.info is not None else ()
    unpooled_ids = {directory.id for directory in directories if not directory.pooled}
    return [other for other in list_captured_together(view, volume) if other.id in unpooled_ids]


def awaits_conversion(view: View, volume: VolumeRecord) -> bool:
    """Return whether the backup of a volume must wait until the volume has moved into the pool."""
    switch = find_switch(volume)
    return switch is not None and switch.kind is SwitchKind.CONVERT and needs_pool(view, volume)
