"""Warn about volumes that remain on a drained or removed node. Tasks that use these volumes cannot run elsewhere."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from cloudless.cli.interaction.volume_prompts import build_prompt, confirm
from cloudless.client.operations.node_drain import list_drain_warnings
from cloudless.client.operations.volumes.backup_locations import has_backup_elsewhere
from cloudless.client.operations.volumes.volume_lookup import list_volumes_on_node
from cloudless.client.progress import warn
from cloudless.client.transport.sync_client import Client
from cloudless.core.text.qualified_names import qualified
from cloudless.rpc.v1.node_pb2 import BoundTask
from cloudless.rpc.v1.volume_pb2 import PersistentVolume


def list_stranded_volumes(client: Client, node_id: str) -> list[str]:
    """Return the names of the volumes that are stored on a node."""
    return [qualified(volume.namespace, volume.name) for volume in list_volumes_on_node(client, node_id)]


def confirm_drain(client: Client, node_id: str, *, assume_yes: bool) -> None:
    """Ask for confirmation if the drain would restart tasks without their data. Raises Abort or Conflict."""
    warnings = list_drain_warnings(client, node_id)
    for warning in warnings:
        warn(f"node/{node_id}: {warning}")
    if warnings and not assume_yes:
        confirm(build_prompt(client, [], f"Drain node {node_id} and restart these containers without their data?"))


def warn_stopped(client: Client, node_id: str, bound: Iterable[BoundTask]) -> None:
    """Warn about tasks that stay down after a node drain. These tasks cannot be rescheduled because their volumes are
    still on the node.
    """
    used = {qualified(task.namespace, task.volume) for task in bound}
    for name in sorted(used.intersection(list_stranded_volumes(client, node_id)) if used else ()):
        warn(
            f"the container that uses volume {name} cannot run, because the volume is still on the drained node. "
            f"To start it, run `cloudless node uncordon {node_id}` or `cloudless volume move {name} --to NODE`"
        )


def confirm_removal(client: Client, node_id: str, volumes: Sequence[PersistentVolume], backups: Sequence[str]) -> None:
    """Ask for confirmation before removing a node that has volumes or backups. Raises Abort or Conflict."""
    if volumes or backups:
        copy = "current copy" if any(map(has_backup_elsewhere, volumes)) else "copy"
        losses = [f"has the only {copy} of this data"] if volumes else []
        losses += [f"stores backups of {', '.join(backups)}"] if backups else []
        question = f"Node {node_id} {' and '.join(losses)}. Remove the node from the cluster?"
        confirm(build_prompt(client, volumes, question))


def warn_removed(node_id: str, volumes: Sequence[PersistentVolume], backups: Sequence[str]) -> None:
    """Warn about the volumes and backups that remain on a removed node, and explain how to continue without them."""
    if names := _format_names(volume for volume in volumes if not has_backup_elsewhere(volume)):
        warn(
            f"node {node_id} has the only copy of these volumes: {names}. Containers that use "
            "them will wait until the node's agent runs again, or until you abandon the data with `cloudless volume "
            "release`"
        )
    if names := _format_names(filter(has_backup_elsewhere, volumes)):
        warn(
            f"node {node_id} has the current data of these volumes: {names}. Containers that use them will wait "
            "until the node's agent runs again, or until you run `cloudless backup restore VOLUME`"
        )
    if backups:
        warn(
            f"node {node_id} stores backups of these volumes: {', '.join(backups)}. The cluster cannot "
            "restore these backups unless the node's agent runs again. Keep its disk until `cloudless backup list` "
            "shows other backups"
        )


def _format_names(volumes: Iterable[PersistentVolume]) -> str:
    return ", ".join(qualified(volume.namespace, volume.name) for volume in volumes)
