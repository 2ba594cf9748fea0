"""Select the node that stores a volume's backups if there is no external target, and address its repositories."""

from __future__ import annotations

import hashlib
from dataclasses import dataclass
from typing import TYPE_CHECKING

from cloudless.core.model.node_condition import DISK_PRESSURE, INODE_PRESSURE
from cloudless.core.tasks.node_features import BE_REACHED

if TYPE_CHECKING:
    from cloudless.core.state.cluster_view import Node, View

LOCATION_PREFIX = "node:"
DIRECTORY_NAME = "backup-repositories"
"""The directory in an agent's data directory that contains the repositories."""
OFFLINE_GRACE_MS = 3_600_000
"""How long a storage node may be offline before it is replaced. The first backup on another node copies all data."""


@dataclass(frozen=True, slots=True)
class StorageNode:
    """The disk that stores a repository. A node that has lost its disk has a new `agent_id`."""

    node_id: str
    agent_id: str


def format_location(storage: StorageNode, path: str) -> str:
    """Return the `RepositoryAccess.location` of a repository on a node. `path` is `volumes/NAMESPACE/ID`."""
    return f"{LOCATION_PREFIX}{storage.node_id}/{storage.agent_id}/{path}"


def parse_location(location: str) -> tuple[StorageNode, str] | None:
    """Return the storage node and the path of a repository, or None if the repository is in an external target."""
    if not location.startswith(LOCATION_PREFIX):
        return None
    node_id, agent_id, path = location.removeprefix(LOCATION_PREFIX).split("/", 2)
    return StorageNode(node_id, agent_id), path


def find_node(view: View, storage: StorageNode) -> Node | None:
    """Return the storage node, or None if its repositories are lost because it was removed or has another disk."""
    node = view.nodes.get(storage.node_id)
    return node if node is not None and node.info is not None and node.info.agent_id == storage.agent_id else None


def select_storage_node(
    view: View, volume_node_id: str, current: StorageNode | None, now_ms: int
) -> StorageNode | None:
    """Return the node for a volume's next backup, or None if no node other than the volume's node can store it.

    The `current` node stays selected unless it is lost or the volume has moved there. If there is an alternative, it is
    also replaced while it is drained and after a long outage.
    """
    existing = find_node(view, current) if current is not None and current.node_id != volume_node_id else None
    if existing is not None and not _should_replace(existing, now_ms):
        return current
    candidates = [node for node in view.nodes.values() if node.id != volume_node_id and _can_store(node)]
    best = min(candidates, key=lambda node: _rank(node, view.nodes.get(volume_node_id)), default=existing)
    return StorageNode(best.id, best.info.agent_id) if best is not None and best.info is not None else None


def _should_replace(node: Node, now_ms: int) -> bool:
    offline_ms = now_ms - node.status.since_ms if node.status is not None and not node.reachable else 0
    return node.spec.draining or offline_ms >= OFFLINE_GRACE_MS


def _can_store(node: Node) -> bool:
    if node.info is None or not node.reachable or node.spec.draining or node.has_old_agent:
        return False
    return BE_REACHED not in node.info.unable


def _rank(node: Node, volume_node: Node | None) -> tuple[bool | bytes, ...]:
    """Return a sort key. All volumes of a node get the same order, so volumes that belong together stay together."""
    info, source = node.info, volume_node.info if volume_node is not None else None
    assert info is not None
    return (
        any(condition.kind in (DISK_PRESSURE, INODE_PRESSURE) for condition in info.conditions),
        source is not None and (info.region, info.zone) == (source.region, source.zone),
        node.spec.cordoned or bool(node.spec.taints),
        hashlib.sha256(f"{source.id if source else ''}/{node.id}".encode()).digest(),
    )
