"""Move the volumes that are backed up from snapshots into the pool, also after a restore or a move has replaced them.

This module only starts a conversion, and `core.standbys.switch_steps` carries it out. A failed conversion is repeated
only after another `backup enable`, because each attempt may restart tasks. Until then, backups copy the files.
"""

from __future__ import annotations

from collections.abc import Iterator

from cloudless.core.backups.volumes import catalog
from cloudless.core.backups.volumes.pool_requirements import list_snapshot_volumes, list_unpooled
from cloudless.core.model import BackupPolicy, SwitchKind, SwitchPhase, VolumeRecord
from cloudless.core.plan import Change
from cloudless.core.standbys.conversion import find_restart_obstacle, find_unconverted, start_conversion
from cloudless.core.standbys.groups import VolumeGroup
from cloudless.core.standbys.standby_choice import check_pool
from cloudless.core.state.cluster_view import View
from cloudless.core.volumes.volume_lookup import find_volume


def plan_conversions(view: View, now_ms: int) -> Iterator[Change]:
    planned: set[str] = set()
    for volume in () if catalog.is_paused(view) else list_snapshot_volumes(view):
        group = build_unpooled_group(view, volume)
        # The controller for standbys converts protected volumes.
        due = None if group.protection or planned.intersection(group.ids) else find_unconverted(view, group, now_ms)
        if due is not None and not find_conversion_error(view, volume):
            planned.update(group.ids)
            yield start_conversion(view, due, now_ms)


def build_unpooled_group(view: View, volume: VolumeRecord) -> VolumeGroup:
    unpooled = list_unpooled(view, volume)
    return VolumeGroup(tuple(filter(None, (find_volume(view, other.namespace, other.name) for other in unpooled))))


def find_conversion_error(view: View, volume: VolumeRecord) -> str:
    """Return why a volume and the volumes that are captured with it cannot be moved into the pool, or ""."""
    group, policy = build_unpooled_group(view, volume), catalog.resolve_policy(view, volume.namespace, volume.name)
    if not group.volumes:
        return ""
    failure = next(filter(None, (_find_failure(record, policy) for record in group.records)), "")
    return failure or check_pool(view, volume.node_id, volume.agent_id) or find_restart_obstacle(view, group)


def _find_failure(record: VolumeRecord, policy: BackupPolicy) -> str:
    switch = record.switch
    if switch is None or (switch.kind, switch.phase, switch.id) != (SwitchKind.CONVERT, SwitchPhase.FAILED, record.id):
        return ""
    return switch.message if record.protection or switch.ordered_at_ms >= policy.updated_at_ms else ""
