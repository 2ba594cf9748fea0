"""Keep a short outage of a node from restarting a Compose service elsewhere with an empty image volume."""

from __future__ import annotations

from cloudless.core import feature_gates
from cloudless.core.model import WorkloadRecord
from cloudless.core.state.cluster_view import View
from cloudless.core.versions import has_reached
from cloudless.core.volumes.image_volumes import build_image_volume_name
from cloudless.core.volumes.volume_lookup import find_volume

DATA_GRACE_S = 600.0


def data_grace_s(view: View, record: WorkloadRecord, slot: int, node_id: str) -> float:
    """Return how long a replica waits for an unreachable node because its image volume there contains data.

    `lostAfter` overrides this default. Databases, protected volumes and declared volumes have their own rules.
    """
    if record.spec.lost_after_s or not has_reached(record.created_level, feature_gates.IMAGE_VOLUME_WAIT):
        return 0.0
    stored = find_volume(view, record.namespace, build_image_volume_name(record.name, slot))
    if stored is None or stored.record.protection is not None or any(mount.persistent for mount in record.spec.volumes):
        return 0.0
    node = view.nodes.get(node_id) if stored.record.node_id == node_id else None
    reported = node.info.volumes if node is not None and node.info is not None else ()
    has_data = any(volume.id == stored.record.id and volume.has_data and not volume.database for volume in reported)
    return DATA_GRACE_S if has_data else 0.0
