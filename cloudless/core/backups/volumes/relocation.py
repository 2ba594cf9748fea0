"""Switch a repository to the node to which its files have been copied."""

from __future__ import annotations

from dataclasses import replace

from cloudless.core.backups.volumes import catalog
from cloudless.core.backups.volumes.storage_nodes import LOCATION_PREFIX, StorageNode, find_node
from cloudless.core.model import BackupRepository
from cloudless.core.plan import Change
from cloudless.core.state.cluster_view import View
from cloudless.errors import Conflict, NotFound


def plan_relocation(view: View, copied: BackupRepository, storage: StorageNode) -> Change | None:
    """Return the change, or None if it has already been made. Raises NotFound or Conflict.

    `copied` is the record from before the copy. Every operation updates the record, so the copy is complete only if
    the record is idle and unchanged.
    """
    existing = catalog.find_repository(view, copied.namespace, copied.id)
    if existing is None or catalog.find_storage_node(existing) is None:
        raise NotFound("the backup repository does not exist, or is not stored on a node")
    if catalog.find_storage_node(existing) == storage:
        return None
    if find_node(view, storage) is None:
        raise NotFound("the node that has the copy of the backups was removed, or has a new disk")
    is_busy = any(operation.phase for operation in (existing.backup, existing.verification, existing.pruning))
    if existing != copied or is_busy or (existing.namespace, existing.id) in catalog.list_restore_sources(view):
        raise Conflict(f"the backups of volume {existing.volume} were in use while they were being copied")
    moved = replace(existing, target=LOCATION_PREFIX + storage.node_id, storage_agent_id=storage.agent_id)
    reason = f"move the backups of volume {existing.volume} from {existing.target} to {moved.target}"
    return catalog.plan_repository_update(view, [moved], reason)
