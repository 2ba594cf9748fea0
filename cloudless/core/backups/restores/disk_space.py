"""Estimate the disk space that each node lacks for a restore.

The estimate only ranks the nodes, because sparse files and hard links need less space than the size of their backup.
The agent checks the exact amount before it downloads a backup.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from types import MappingProxyType

from cloudless.core.backups.volumes.catalog import list_repositories
from cloudless.core.model import RestoreSource, VolumeRecord
from cloudless.core.state.cluster_view import View
from cloudless.core.volumes.restore_state import find_restore

UNMEASURED: Mapping[str, int] = MappingProxyType({})


def estimate_missing_bytes(
    view: View, sources: Mapping[str, RestoreSource], related: Sequence[VolumeRecord], free_bytes: Mapping[str, int]
) -> dict[str, int]:
    """Return a value for each measured node. The related volumes and the node's other restores need space too."""
    needed_bytes = sum(source.size_bytes for source in sources.values())
    needed_bytes += sum(_estimate_size(view, record) for record in related if record.name not in sources)
    remaining = dict(free_bytes)
    for entry in view.entries_of(VolumeRecord).values():
        restore = find_restore(entry.record)
        if restore is not None and restore.node_id in remaining:
            remaining[restore.node_id] -= restore.source.size_bytes - restore.restored_bytes
    return {node_id: max(0, needed_bytes - remaining_bytes) for node_id, remaining_bytes in remaining.items()}


def _estimate_size(view: View, record: VolumeRecord) -> int:
    if (restore := find_restore(record)) is not None:
        return restore.source.size_bytes
    own = (other for other in list_repositories(view, record.namespace, record.name) if other.volume_id == record.id)
    return max((repository.snapshots[-1].size_bytes for repository in own if repository.snapshots), default=0)
