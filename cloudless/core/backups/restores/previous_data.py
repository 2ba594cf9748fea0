"""Find the copies to which an undone restore returns. The request and each later step repeat these checks."""

from __future__ import annotations

from collections.abc import Sequence

from cloudless.core.model import VolumeRecord
from cloudless.core.state.cluster_view import View
from cloudless.core.volumes.volume_lookup import VolumeCopy, find_copies
from cloudless.errors import Conflict


def get_previous_data(view: View, records: Sequence[VolumeRecord]) -> list[VolumeCopy]:
    """Return the displaced directory of each volume. Raises Conflict unless they are all on one reachable node."""
    copies = [_get_copy(view, record) for record in records]
    if len({copy.node_id for copy in copies}) > 1:
        raise Conflict("the previous data of the volumes is on different nodes")
    return copies


def _get_copy(view: View, record: VolumeRecord) -> VolumeCopy:
    if record.restore is None or not record.restore.displaced_id:
        raise Conflict(f"volume {record.name} had no data before the restore")
    all_copies = find_copies(view, record.namespace, record.name)
    copies = [copy for copy in all_copies if copy.held.id == record.restore.displaced_id]
    if not copies:
        raise Conflict(f"the previous data of volume {record.name} was deleted, or its disk has left the cluster")
    for copy in copies:
        node = view.nodes[copy.node_id]
        if node.reachable and node.info is not None and not node.info.stale:
            return copy
    raise Conflict(f"the previous data of volume {record.name} is on node {copies[0].node_id}, which is offline")
