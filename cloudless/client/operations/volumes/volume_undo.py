"""List the undo snapshots of a volume, revert the volume, and wait for the result."""

from __future__ import annotations

from typing import Any

from cloudless.client.operations.polling import wait_for
from cloudless.client.operations.volumes.volume_lookup import list_volumes
from cloudless.client.transport.rpc_catalog import LIST_UNDO_SNAPSHOTS, REVERT_VOLUME
from cloudless.client.transport.sync_client import Client
from cloudless.errors import Conflict, FieldViolation, InvalidSpec
from cloudless.rpc.v1 import objects_pb2
from cloudless.rpc.v1 import volume_undo_pb2 as pb
from cloudless.rpc.v1.common_pb2 import ReadOptions, WriteOptions
from cloudless.rpc.v1.volume_pb2 import PersistentVolume

NUMBER_MAX = 2**31 - 1


def list_undo_snapshots(
    client: Client, namespace: str, name: str, *, read: ReadOptions | None = None
) -> list[objects_pb2.UndoSnapshot]:
    request = pb.ListUndoSnapshotsRequest(read=read, namespace=namespace, name=name)
    return list(client.call(LIST_UNDO_SNAPSHOTS, request).snapshots)


def revert_volume(
    client: Client, namespace: str, name: str, number: int, *, dry_run: bool = False, **write: Any
) -> pb.RevertVolumeResponse:
    """Start a revert. `write` contains fields of WriteOptions."""
    if not 1 <= number <= NUMBER_MAX:
        raise InvalidSpec([FieldViolation("snapshot", "must be a number that `cloudless volume snapshots` shows")])
    options = WriteOptions(**write)
    request = pb.RevertVolumeRequest(options=options, namespace=namespace, name=name, number=number, dry_run=dry_run)
    return client.call(REVERT_VOLUME, request)


def wait_reverted(client: Client, namespace: str, name: str, order: str, timeout_s: float) -> list[PersistentVolume]:
    """Wait until the volumes of a revert use the snapshot's data. Raises Conflict or WaitTimeout."""

    def poll() -> tuple[bool, list[PersistentVolume], str]:
        volumes = [volume for volume in list_volumes(client, namespace) if volume.switch.order == order]
        if not volumes:
            raise Conflict(f"the result of the revert is unknown, because a later request has changed volume {name}")
        switch = volumes[0].switch
        if switch.phase == objects_pb2.SWITCH_PHASE_FAILED:
            raise Conflict(f"volume {name} was not reverted and is unchanged: {switch.message}")
        progress = (
            "stopping the containers" if switch.phase == objects_pb2.SWITCH_PHASE_STOPPING else "cloning the snapshot"
        )
        return switch.phase == objects_pb2.SWITCH_PHASE_COMPLETED, volumes, switch.message or progress

    return wait_for(poll, timeout_s, f"reverted: volume {name}")
