"""Query the volume trash, where nodes retain deleted volumes so that users can restore them.

A deletion removes the volume's record, which frees the name, and adds the volume's ID to `NodeSpec.trashed_volumes`.
The agent moves the volume to its trash and reports it in `NodeInfo.trash`. From then on, only the agent decides how
long to keep the data. It purges the data on expiry or when it needs the space, even without a coordinator.
"""

from __future__ import annotations

from collections.abc import Iterator

from cloudless.core.model import TrashedVolume
from cloudless.core.state.cluster_view import Node, View
from cloudless.core.tasks.node_features import RETAIN_VOLUMES
from cloudless.core.text.qualified_names import qualified
from cloudless.core.volumes.data_directory_selection import DELETED, select_data
from cloudless.core.volumes.status import VolumeStatus
from cloudless.errors import NotFound


def is_undoable(view: View, volume: VolumeStatus) -> bool:
    """Return whether a volume could be restored from its node's trash if a user deleted the volume now. This assumes
    that the volume is not purged.

    The volume cannot be restored on a node that is low on disk space, because the node would purge the volume.
    """
    return volume.state != "LOST" and not explain_permanent_deletion(view, volume.node_id)


def explain_permanent_deletion(view: View, node_id: str) -> str:
    """Return why a node would not retain a deleted volume, or "" if it would."""
    node = view.nodes.get(node_id)
    if node is None or node.info is None:
        return f"node {node_id} has been removed"
    if node.has_old_agent:
        return f"the agent on node {node_id} is too old, and may not keep deleted data"
    return f"node {node_id} is too low on disk space to keep deleted data" if RETAIN_VOLUMES in node.info.unable else ""


def list_deleted(view: View) -> list[VolumeStatus]:
    """Return the volumes that can be undeleted, sorted by namespace, name and creation time."""
    deleted = [
        VolumeStatus(
            namespace=entry.volume.namespace,
            name=entry.volume.name,
            id=entry.volume.id,
            node_id=node.id,
            state=DELETED,
            created_at_ms=entry.volume.created_at_ms,
            deleted_at_ms=entry.deleted_at_ms,
            expires_at_ms=entry.expires_at_ms,
        )
        for node in view.nodes.values()
        for entry in _list_trash(node)
        if not entry.purge_reason and entry.volume.id not in node.spec.deleted_volumes
    ]
    return sorted(deleted, key=lambda volume: (volume.namespace, volume.name, volume.created_at_ms, volume.id))


def find_deleted(view: View, namespace: str, name: str) -> list[VolumeStatus]:
    """Return the deleted volumes with the given name."""
    return [volume for volume in list_deleted(view) if (volume.namespace, volume.name) == (namespace, name)]


def explain_deleted(view: View, namespace: str, name: str, node_id: str = "", volume_id: str = "") -> NotFound | None:
    """Build the error for a request that names a volume in the trash. Return None if the trash has no such volume."""
    if not select_data(find_deleted(view, namespace, name), node_id, volume_id):
        return None
    full_name = qualified(namespace, name)
    return NotFound(
        f"volume {name} does not exist because it has been deleted",
        hint=f"restore it with `cloudless volume undelete {full_name}`, or remove its data now with "
        f"`cloudless volume delete {full_name} --purge`",
    )


def _list_trash(node: Node) -> Iterator[TrashedVolume]:
    """Yield the volumes in a node's trash, followed by the volumes that are scheduled for deletion on the node.

    A deletion is pending until the agent has processed it.
    """
    if node.info is not None:
        yield from node.info.trash
        pending = node.spec.trashed_volumes
        yield from (TrashedVolume(volume=volume) for volume in node.info.volumes if volume.id in pending)
