"""Move the volumes that are backed up from snapshots into the pool, also after a restore or a move has replaced them.

This module only starts a conversion, and `core.standbys.switch_steps` carries it out. A failed conversion is repeated
only after another `backup enable`, because each attempt may restart tasks. Until then, backups copy the files.
"""

from __future__ import annotations

from collections.abc import Iterator

from cloudless.core.model import BackupPolicy, SwitchKind, SwitchPhase, VolumeRecord
from cloudless.core.plan import Change
from cloudless.core.standbys.conversion import find_restart_obstacle, find_unconverted, start_conversion
from cloudless.core.standbys.groups import VolumeGroup, find_directory
from cloudless.core.standbys.standby_choice import check_pool
from cloudless.core.state.cluster_view import View
from cloudless.core.volume_backups import catalog
from cloudless.core.volume_backups.methods import SNAPSHOT, list_captured_together
from cloudless.core.volumes.volume_lookup import find_volume


def plan_conversions(view: View, now_ms: int) -> Iterator[Change]:
    planned: set[str] = set()
    for volume, group in () if catalog.is_paused(view) else _list_pending(view):
        # The controller for standbys converts protected volumes.
        due = None if group.protection or planned.intersection(group.ids) else find_unconverted(view, group, now_ms)
        if due is not None and not find_conversion_error(view, volume):
            planned.update(group.ids)
            yield start_conversion(view, due, now_ms)


def needs_pool(view: View, volume: VolumeRecord) -> bool:
    """Return whether a backup policy requires a volume that is not in the pool to be moved there."""
    return any(volume.id in group.ids for _, group in _list_pending(view))


def awaits_conversion(view: View, volume: VolumeRecord) -> bool:
    """Return whether the backup of a volume must wait, because a conversion is running or is about to start."""
    return any(
        volume in list_captured_together(view, selected) and not find_conversion_error(view, selected)
        for selected, _ in _list_pending(view)
    )


def list_unpooled(view: View, volume: VolumeRecord) -> VolumeGroup:
    """Return the volumes to convert, if any. Snapshots are used only if all volumes of a backup are in the pool."""
    unpooled = (
        other
        for other in list_captured_together(view, volume)
        if (directory := find_directory(view, other.node_id, other.id)) and not directory.pooled
    )
    return VolumeGroup(tuple(filter(None, (find_volume(view, other.namespace, other.name) for other in unpooled))))


def find_conversion_error(view: View, volume: VolumeRecord) -> str:
    """Return why a volume and the volumes that are captured with it cannot be moved into the pool, or ""."""
    group, policy = list_unpooled(view, volume), catalog.resolve_policy(view, volume.namespace, volume.name)
    if not group.volumes:
        return ""
    failure = next(filter(None, (_find_failure(record, policy) for record in group.records)), "")
    return failure or check_pool(view, volume.node_id, volume.agent_id) or find_restart_obstacle(view, group)


def _find_failure(record: VolumeRecord, policy: BackupPolicy) -> str:
    switch = record.switch
    if switch is None or (switch.kind, switch.phase, switch.id) != (SwitchKind.CONVERT, SwitchPhase.FAILED, record.id):
        return ""
    return switch.message if record.protection or switch.ordered_at_ms >= policy.updated_at_ms else ""


def _list_pending(view: View) -> Iterator[tuple[VolumeRecord, VolumeGroup]]:
    for policy in catalog.list_policies(view):
        if policy.enabled and policy.method == SNAPSHOT:
            stored = find_volume(view, policy.namespace, policy.volume)
            if stored and stored.record.node_id and (group := list_unpooled(view, stored.record)).volumes:
                yield stored.record, group
