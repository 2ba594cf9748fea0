"""Implement `--dry-run` for deletions. Only read requests are sent, so no version of a coordinator changes anything."""

from __future__ import annotations

from cloudless.client.operations.nodes import get_node, list_nodes
from cloudless.client.operations.volumes.backup_locations import list_backups_on_node
from cloudless.client.operations.volumes.volume_lookup import inspect_volumes, list_volumes_on_node
from cloudless.client.operations.workloads.queries import get_workload
from cloudless.client.transport.sync_client import Client
from cloudless.core.text.qualified_names import qualified
from cloudless.errors import Conflict, NotFound
from cloudless.rpc.v1.volume_pb2 import PersistentVolume


def describe_node_removal(client: Client, node_id: str) -> str:
    if get_node(client, node_id).phase not in ("OFFLINE", "ENROLLING"):
        raise Conflict(f"node {node_id} cannot be removed while its agent runs", hint="drain it and stop its agent")
    data = [f"volume {qualified(volume.namespace, volume.name)}" for volume in list_volumes_on_node(client, node_id)]
    data += [f"backups of {name}" for name in list_backups_on_node(client, node_id)]
    return f"would be removed, leaving this data on its disk: {', '.join(data)}" if data else "would be removed"


def describe_workload_deletion(client: Client, namespace: str, name: str) -> str:
    get_workload(client, namespace, name)
    return "would be stopped and deleted; persistent volumes are kept"


def describe_volume_deletion(client: Client, volume: PersistentVolume, *, purge: bool) -> str:
    if not volume.state:
        raise NotFound(f"volume {volume.name} has no data that matches --node or --id")
    if obstacle := _find_obstacle(client, volume):
        raise Conflict(f"volume {volume.name} cannot be deleted while it is {obstacle}")
    if not volume.node_id:
        return "would be deleted; copies of its data are kept"
    is_undoable = not purge and inspect_volumes(client, [volume])[0].undoable
    subject = f"copy {volume.id} " if volume.state == "COPY" else ""
    return (
        f"{subject}would be {'moved to the trash' if is_undoable else 'deleted permanently'} on node {volume.node_id}"
    )


def _find_obstacle(client: Client, volume: PersistentVolume) -> str:
    # A removed node never reports that its tasks have stopped.
    if volume.task_ids and any(node.id == volume.node_id for node in list_nodes(client)):
        return f"in use by container {', '.join(volume.task_ids)}"
    if volume.drive:
        return "on a network drive"
    return {"MOVING": "being moved", "RESTORING": "being restored"}.get(volume.state, "")
