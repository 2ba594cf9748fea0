"""Retain a volume's earlier data on another node until the volume has a complete standby again.

A move, failover, revert or restore gives a volume a new directory, whose first copy can take hours. Until then, a
retired standby is a *fallback*. A fallback is never promoted. If the primary fails, it becomes a copy that a user can
adopt.
"""

from __future__ import annotations

from dataclasses import replace

from cloudless.core.model import RetiredStandby, SwitchKind, VolumeRecord, VolumeStandby, VolumeSwitch
from cloudless.core.orchestration.volumes.move_requests import has_full_pool
from cloudless.core.plan import Change
from cloudless.core.standbys.groups import VolumeGroup, find_newest_standby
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
    """Retire the standbys of a completed move, and retain the final snapshots on the source instead.

    A source that reboots swaps roles with the standby's node, so that the leader waits for it to return.
    """
    standbys = []
    for record in group.records:
        standby, move = retire(build_current_standby(view, record)), get_move(record)
        source = _retire_primary(record, move.final_snapshot_id, base_for=move.id)
        if _should_swap_roles(view, group):
            standby = replace(standby, source_id=move.id, node_id=record.node_id, agent_id=record.agent_id)
        standbys.append(replace(standby, retired=(*map(_release, standby.retired), source)))
    return write_standbys(view, standbys, "")


def retire_for_switch(view: View, record: VolumeRecord, switch: VolumeSwitch) -> VolumeStandby:
    """Retire a volume's standby. The base is that standby after a revert, and the old primary after a failover."""
    standby = build_current_standby(view, record)
    if switch.kind is SwitchKind.REVERT:
        return retire(standby, base_for=switch.id)
    standby = retire(standby)
    return replace(standby, retired=(*standby.retired, _retire_primary(record, switch.snapshot_id, base_for=switch.id)))


def plan_fallback_removal(view: View, group: VolumeGroup, node_id: str) -> Change | None:
    """Release the fallbacks on a node that has no space for both them and the group's new standby."""
    existing = [standby for record in group.records if (standby := find_standby(view, record))]
    updated = [
        replace(standby, retired=tuple(_release(old) if old.node_id == node_id else old for old in standby.retired))
        for standby in existing
    ]
    reason = f"delete the former standby of {group.describe()} on node {node_id} to free space"
    return write_standbys(view, updated, reason) if updated != existing else None


def _should_swap_roles(view: View, group: VolumeGroup) -> bool:
    move, source = get_move(group.records[0]), view.nodes.get(group.node_id)
    standby = find_newest_standby(view, group)
    if source is None or standby is None or standby.node_id != move.node_id:
        return False
    return move.for_shutdown or source.in_planned_reboot


def _retire_primary(record: VolumeRecord, snapshot_id: str, *, base_for: str) -> RetiredStandby:
    return RetiredStandby(
        source_id=record.id,
        node_id=record.node_id,
        agent_id=record.agent_id,
        snapshot_id=snapshot_id,
        base_for=base_for,
    )


def _release(former: RetiredStandby) -> RetiredStandby:
    return former if former.keep else replace(former, snapshot_id="")
