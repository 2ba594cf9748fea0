"""Decide whether a replication cycle may keep the standby's snapshot if the volumes have not changed."""

from __future__ import annotations

from cloudless.core.model.node_condition import find_shutdown
from cloudless.core.standbys.failover import check_primary
from cloudless.core.standbys.groups import VolumeGroup, find_complete_standby
from cloudless.core.state.cluster_view import View
from cloudless.core.volumes.volume_lookup import find_volume


def find_reusable_snapshot_id(view: View, group: VolumeGroup, node_id: str, agent_id: str) -> str:
    """Return the standby's snapshot on a disk, or "" if even unchanged volumes need a new one.

    `group` may be from an earlier view. A shutdown and a `WriterStop` both wait for a newer snapshot ID.
    """
    if any(find_volume(view, group.namespace, volume.record.name) != volume for volume in group.volumes):
        return ""
    standby = find_complete_standby(view, group)
    if standby is None or (standby.node_id, standby.agent_id) != (node_id, agent_id):
        return ""
    if check_primary(view, group) or find_shutdown(view.nodes[group.node_id].conditions):
        return ""
    if standby.writer_stop is not None and standby.snapshot_id < standby.writer_stop.snapshot_id:
        return ""
    return standby.snapshot_id
