"""Restore a volume from a backup, cancel or undo the restore, or wait for it to finish."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from cloudless.client.operations.backups.volumes.transfer_progress import report_transfer
from cloudless.client.operations.polling import wait_for
from cloudless.client.operations.volumes.volume_lookup import list_volumes
from cloudless.client.progress import report_step
from cloudless.client.transport import rpc_catalog as rpc
from cloudless.client.transport.sync_client import Client
from cloudless.errors import BackupError, Conflict
from cloudless.rpc.v1 import volume_restore_pb2 as pb
from cloudless.rpc.v1.common_pb2 import WriteOptions
from cloudless.rpc.v1.objects_pb2 import (
    RESTORE_PHASE_COMPLETED,
    RESTORE_PHASE_FAILED,
    RESTORE_PHASE_SWITCHING,
    RESTORE_PHASE_UNDOING,
    RESTORE_PHASE_UNDONE,
)
from cloudless.rpc.v1.volume_pb2 import PersistentVolume


def plan_restore(
    client: Client, namespace: str, name: str, selection: Mapping[str, Any]
) -> pb.RestoreVolumeBackupResponse:
    """Return what `start_restore` would do with the same arguments."""
    return start_restore(client, namespace, name, {**selection, "dry_run": True})


def start_restore(
    client: Client, namespace: str, name: str, selection: Mapping[str, Any], *, request_id: str = ""
) -> pb.RestoreVolumeBackupResponse:
    """Start a restore. `selection` contains the other fields of RestoreVolumeBackupRequest."""
    options = WriteOptions(request_id=request_id)
    request = pb.RestoreVolumeBackupRequest(options=options, namespace=namespace, name=name, **selection)
    return client.call(rpc.RESTORE_VOLUME_BACKUP, request)


def cancel_restore(client: Client, namespace: str, name: str, *, request_id: str = "") -> bool:
    """Cancel a restore or dismiss a failed restore. Return False if the volume has neither."""
    request = pb.CancelVolumeRestoreRequest(options=WriteOptions(request_id=request_id), namespace=namespace, name=name)
    return client.call(rpc.CANCEL_VOLUME_RESTORE, request).canceled


def undo_restore(
    client: Client, namespace: str, name: str, *, only: bool = False, dry_run: bool = False, request_id: str = ""
) -> pb.RestoreVolumeBackupResponse:
    """Start to undo a volume's last restore. The response omits the volumes that keep their restored data."""
    options = WriteOptions(request_id=request_id)
    request = pb.UndoVolumeRestoreRequest(options=options, namespace=namespace, name=name, only=only, dry_run=dry_run)
    response = client.call(rpc.UNDO_VOLUME_RESTORE, request)
    volumes = _select_undone(name, list(response.volumes))
    del response.volumes[:]
    response.volumes.extend(volumes)
    return response


def wait_undone(client: Client, namespace: str, name: str, order: str, timeout_s: float) -> list[PersistentVolume]:
    """Wait until the volumes of a restore use their previous data. Raises Conflict or WaitTimeout."""

    def poll() -> tuple[bool, list[PersistentVolume], str]:
        restored = [volume for volume in list_volumes(client, namespace) if volume.restore.order == order]
        volumes = _select_undone(name, restored)
        is_done = all(volume.restore.phase == RESTORE_PHASE_UNDONE for volume in volumes)
        return is_done, volumes, "" if is_done else report_transfer("stopping the containers", 0, 0)

    with report_step(f"undo of the restore of volume {name}"):
        return wait_for(poll, timeout_s, f"undone: the restore of volume {name}")


def _select_undone(name: str, volumes: list[PersistentVolume]) -> list[PersistentVolume]:
    undone = [volume for volume in volumes if volume.restore.phase in (RESTORE_PHASE_UNDOING, RESTORE_PHASE_UNDONE)]
    if not any(volume.name == name for volume in undone):
        message = next((volume.restore.message for volume in volumes if volume.name == name), "")
        raise Conflict(f"the restore of volume {name} was not undone: {message or 'a later request has changed it'}")
    return undone


def require_not_aborted(name: str, volumes: list[PersistentVolume]) -> None:
    """Raise BackupError if the restore of `volumes` has failed, and Conflict if the restore has no volumes left."""
    if not volumes or volumes[0].restore.phase in (RESTORE_PHASE_UNDOING, RESTORE_PHASE_UNDONE):
        raise Conflict(f"the restore of volume {name} was canceled, or a later request has changed the volume")
    if volumes[0].restore.phase == RESTORE_PHASE_FAILED:
        raise BackupError(f"volume {name} was not restored and is unchanged: {volumes[0].restore.message}")


def wait_restored(
    client: Client, namespace: str, name: str, order: str, timeout_s: float, *, step: str = "restore"
) -> list[PersistentVolume]:
    """Wait until the volumes of a restore use the restored data. Raises BackupError, Conflict or WaitTimeout."""

    def poll() -> tuple[bool, list[PersistentVolume], str]:
        volumes = [volume for volume in list_volumes(client, namespace) if volume.restore.order == order]
        require_not_aborted(name, volumes)
        if volumes[0].restore.phase == RESTORE_PHASE_COMPLETED:
            return True, volumes, ""
        return False, volumes, _report_progress(volumes)

    with report_step(f"{step} of volume {name}"):
        return wait_for(poll, timeout_s, f"restored: volume {name}")


def _report_progress(volumes: list[PersistentVolume]) -> str:
    restores = [volume.restore for volume in volumes]
    if restores[0].source.standby_of and not restores[0].message:
        return f"cloning the standby on node {restores[0].node_id}"
    if restores[0].phase == RESTORE_PHASE_SWITCHING:
        is_in_use = any(volume.task_ids for volume in volumes)
        action = "stopping the services that use the current data" if is_in_use else "switching to the restored data"
        return report_transfer(action, 0, 0)
    if message := next((restore.message for restore in restores if restore.message), ""):
        return report_transfer(message, 0, 0)
    return report_transfer(
        f"downloading to node {restores[0].node_id}" if restores[0].node_id else "choosing a node",
        sum(restore.restored_bytes for restore in restores),
        sum(restore.source.size_bytes for restore in restores),
    )
