"""Retain a volume's earlier data on another node until the volume has a complete standby again.

A move, revert or restore gives a volume a new directory, whose first copy can take hours. Until then, a retired standby
is a *fallback*. A fallback is never promoted. If the primary fails, it becomes a copy that a user can adopt.
"""

from __future__ import annotations

from dataclasses import replace

from cloudless.core.model import RetiredStandby, VolumeStandby
from cloudless.core.orchestration.volumes.move_requests import has_full_pool
from cloudless.core.plan import Change
from cloudless.core.standbys.groups import VolumeGroup
from cloudless.core.standbys.standby_choice import check_pool
from cloudless.core.standbys.standby_records import build_current_standby, retire, write_standbys
from cloudless.core.state.cluster_view import View
from cloudless.core.volumes.moves import get_move
from cloudless.core.volumes.standby_state import find_standby
from cloudless.core.volumes.volume_lookup import find_volume


def is_fallback(view: View, standby: VolumeStandby, former: RetiredStandby) -> bool:
    """Return whether a retired standby must be retained. A full pool retains it only if the primary is unavailable."""
    stored = find_volume(view, standby.namespace, standby.name)
    if stored is None or stored.record.protection is None or standby.snapshot_id or not former.snapshot_id:
        return False
    if stored.record.node_id in ("", former.node_id) or stored.record.id == former.source_id:
        return False
    return is_primary_down(view, standby) or not has_full_pool(view, former.node_id)


def is_primary_down(view: View, standby: VolumeStandby) -> bool:
    stored = find_volume(view, standby.namespace, standby.name)
    return stored is not None and bool(check_pool(view, stored.record.node_id, stored.record.agent_id))


def plan_move_fallback(view: View, group: VolumeGroup) -> Change:
    """Retire the standbys of a completed move, and retain the final snapshots on the source instead."""
    standbys = []
    for record in group.records:
        standby = retire(build_current_standby(view, record))
        source = RetiredStandby(
            source_id=record.id,
            node_id=record.node_id,
            agent_id=record.agent_id,
            snapshot_id=get_move(record).final_snapshot_id,
        )
        standbys.append(replace(standby, retired=(*map(_release, standby.retired), source)))
    return write_standbys(view, standbys, "")


def plan_fallback_removal(view: View, group: VolumeGroup, node_id: str) -> Change | None:
    """Release the fallbacks on a node that has no space for both them and the group's new standby."""
    existing = [standby for record in group.records if (standby := find_standby(view, record))]
    updated = [
        replace(standby, retired=tuple(_release(old) if old.node_id == node_id else old for old in standby.retired))
        for standby in existing
    ]
    reason = f"delete the former standby of {group.describe()} on node {node_id} to free space"
    return write_standbys(view, updated, reason) if updated != existing else None


def _release(former: RetiredStandby) -> RetiredStandby:
    return former if former.keep else replace(former, snapshot_id="")
