"""Move a volume to another node, cancel the move, or wait for it to finish."""

from __future__ import annotations

from cloudless.client.operations.polling import wait_for
from cloudless.client.operations.volumes.move_progress import describe_move
from cloudless.client.operations.volumes.volume_lookup import get_volume
from cloudless.client.progress import warn
from cloudless.client.transport.rpc_catalog import CANCEL_VOLUME_MOVE, MOVE_VOLUME
from cloudless.client.transport.sync_client import Client
from cloudless.errors import Conflict
from cloudless.rpc.v1.common_pb2 import WriteOptions
from cloudless.rpc.v1.volume_pb2 import CancelVolumeMoveRequest, MoveVolumeRequest, PersistentVolume


def move_volume(
    client: Client, namespace: str, name: str, node_id: str, *, request_id: str = "", if_revision: int = 0
) -> list[PersistentVolume]:
    """Start moving a volume and its task to a node. Return the volume, and the task's other volumes that also move."""
    options = WriteOptions(request_id=request_id, if_revision=if_revision)
    request = MoveVolumeRequest(options=options, namespace=namespace, name=name, node_id=node_id)
    return _send_move(client, request)


def dry_run_move(client: Client, namespace: str, name: str, node_id: str) -> list[PersistentVolume]:
    """Validate a move without starting it, and return the volumes that would move."""
    request = MoveVolumeRequest(namespace=namespace, name=name, dry_run_node_id=node_id)
    return _send_move(client, request)


def cancel_volume_move(
    client: Client, namespace: str, name: str, *, request_id: str = "", if_revision: int = 0
) -> None:
    """Cancel a move in progress. The volume stays on its current node."""
    options = WriteOptions(request_id=request_id, if_revision=if_revision)
    client.call(CANCEL_VOLUME_MOVE, CancelVolumeMoveRequest(options=options, namespace=namespace, name=name))


def wait_moved(client: Client, namespace: str, name: str, node_id: str, timeout_s: float) -> None:
    """Wait until the volume is on the target node. Raises Conflict if the move is aborted, or WaitTimeout."""

    def poll() -> tuple[bool, None, str]:
        volume = get_volume(client, namespace, name).volume
        if volume.node_id != node_id and volume.state != "MOVING":
            reason = volume.move.fault or "the move was canceled"
            raise Conflict(
                f"volume {name} could not be moved off its current node ({volume.node_id or 'unknown'}): {reason}"
            )
        return volume.node_id == node_id, None, f"volume {name}: {describe_move(volume)}"

    wait_for(poll, timeout_s, f"moved: {name}")


def _send_move(client: Client, request: MoveVolumeRequest) -> list[PersistentVolume]:
    response = client.call(MOVE_VOLUME, request)
    for warning in response.warnings:
        warn(warning)
    return list(response.volumes)
