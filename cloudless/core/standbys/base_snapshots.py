"""Rebuild a standby from a snapshot of the volume's previous directory, instead of copying the volume in full.

After a move, failover or revert, the primary has a snapshot in common with one of the volume's `fallbacks`. That
fallback is the *base* of the next standby, and both nodes retain their snapshots until the standby is complete. The
record of a base is only a hint. Btrfs identifies snapshots by UUID, so a wrong or missing base causes a full copy.
"""

from __future__ import annotations

from dataclasses import replace

from cloudless.core.model import RetiredStandby, VolumeRecord
from cloudless.core.orchestration.volumes.move_requests import has_full_pool
from cloudless.core.plan import Change
from cloudless.core.standbys.fallbacks import is_fallback
from cloudless.core.standbys.groups import VolumeGroup, find_newest_standby, list_volume_records
from cloudless.core.standbys.standby_records import build_current_standby, write_standbys
from cloudless.core.state.cluster_view import View

BASE_TTL_MS = 24 * 3_600_000


def find_base(view: View, record: VolumeRecord) -> RetiredStandby | None:
    standby = build_current_standby(view, record)
    bases = (former for former in standby.retired if former.base_for == record.id)
    return next((base for base in bases if is_fallback(view, standby, base)), None)


def find_base_volume_id(view: View, record: VolumeRecord) -> str:
    base = find_base(view, record)
    return base.source_id if base is not None else ""


def find_base_node_id(view: View, group: VolumeGroup) -> str:
    """Return the node that needs only an increment, because it has the group's standby or base, or "" if none has."""
    standby = find_newest_standby(view, group)
    if standby is not None and standby.snapshot_id:
        return standby.node_id
    return next((base.node_id for record in group.records if (base := find_base(view, record))), "")


def list_base_volume_ids(view: View, primary_id: str) -> set[str]:
    """Return the previous directories whose snapshots a primary must retain."""
    records = (record for record in list_volume_records(view) if record.node_id == primary_id and record.protection)
    return {base.source_id for record in records if (base := find_base(view, record))}


def plan_base_expiry(view: View, group: VolumeGroup, now_ms: int) -> Change | None:
    """Turn bases into ordinary fallbacks, so that the primary can free the data that its tasks have overwritten."""
    expired = []
    for record in group.records:
        if find_base(view, record) is None:
            continue
        if now_ms >= record.created_at_ms + BASE_TTL_MS or has_full_pool(view, record.node_id):
            standby = build_current_standby(view, record)
            expired.append(replace(standby, retired=tuple(replace(former, base_for="") for former in standby.retired)))
    reason = f"delete the base snapshots of {group.describe()} on node {group.node_id} to free space"
    return write_standbys(view, expired, reason) if expired else None
