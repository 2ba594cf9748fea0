"""List, look up and inspect volumes, their copies and deleted volumes."""

from __future__ import annotations

import time
from collections.abc import Sequence
from contextlib import suppress

from cloudless.client.operations.workloads.queries import list_workloads
from cloudless.client.transport.rpc_catalog import GET_VOLUME, INSPECT_VOLUMES, LIST_VOLUMES
from cloudless.client.transport.sync_client import Client
from cloudless.core.text.folder_names import is_folder_name
from cloudless.core.volumes.data_directory_selection import COPY, build_ambiguity_error, select_data
from cloudless.errors import CloudlessError, NotFound, UserError
from cloudless.rpc.v1.common_pb2 import ReadOptions
from cloudless.rpc.v1.volume_pb2 import (
    GetVolumeRequest,
    GetVolumeResponse,
    InspectVolumesRequest,
    ListVolumesRequest,
    PersistentVolume,
    VolumeDetails,
)


def list_volumes(
    client: Client, namespace: str = "", *, workload: str = "", read: ReadOptions | None = None
) -> list[PersistentVolume]:
    """Return the volumes and leftover copies of a namespace, or of all namespaces if `namespace` is empty.

    With `workload`, return only the volumes that this workload mounts.
    """
    request = ListVolumesRequest(read=read, namespace=namespace, workload=workload)
    return list(client.call(LIST_VOLUMES, request).volumes)


def get_volume(client: Client, namespace: str, name: str, *, read: ReadOptions | None = None) -> GetVolumeResponse:
    """Return a volume and its copies. The `volume` field is unset if only copies exist. Raises NotFound."""
    return client.call(GET_VOLUME, GetVolumeRequest(read=read, namespace=namespace, name=name))


def list_folder_mounts(client: Client, volume: PersistentVolume, *, read: ReadOptions | None = None) -> list[str]:
    """Return where services mount a folder's volume, as `SERVICE:PATH`. A named volume needs no such explanation."""
    workloads = list_workloads(client, volume.namespace, read=read) if is_folder_name(volume.name) else ()
    return [
        f"{workload.record.name}:{mount.mount_path}"
        for workload in workloads
        for mount in workload.record.spec.volumes
        if mount.claim == volume.name
    ]


def find_data(
    client: Client, wanted: PersistentVolume, *, purge: bool = False, read: ReadOptions | None = None
) -> PersistentVolume:
    """Find a volume, or a copy of a volume, by the name that the user specified. With `purge`, deleted volumes are also
    searched.

    The caller deletes the result by its ID, so that it deletes exactly what the user confirmed. Raises NotFound, or
    Conflict if there are several matches.
    """
    deleted = list_deleted(client, wanted.namespace, read=read) if purge else []
    deleted = [volume for volume in deleted if volume.name == wanted.name]
    try:
        response = get_volume(client, wanted.namespace, wanted.name, read=read)
    except NotFound:
        if not deleted:
            raise
        response = GetVolumeResponse()
    if not wanted.node_id and not wanted.id and response.HasField("volume") and not response.volume.id:
        # The volume is released or on a network drive, so there are no copies to choose from.
        return PersistentVolume(
            namespace=wanted.namespace, name=wanted.name, state=response.volume.state, drive=response.volume.drive
        )
    copies = (copy for copy in response.copies if wanted.id or not copy.expires_at_ms)  # Those go with the volume.
    candidates = [volume for volume in (response.volume, *copies, *deleted) if volume.id]
    matches = select_data(candidates, wanted.node_id, wanted.id)
    if len(matches) > 1:
        raise build_ambiguity_error(
            "delete", wanted.namespace, wanted.name, matches, int(time.time() * 1000), "--purge" if purge else ""
        )
    return matches[0] if matches else wanted


def list_deleted(client: Client, namespace: str = "", *, read: ReadOptions | None = None) -> list[PersistentVolume]:
    """Return the deleted volumes of a namespace, or of all namespaces if `namespace` is empty."""
    return list(client.call(LIST_VOLUMES, ListVolumesRequest(read=read, namespace=namespace, deleted=True)).volumes)


def list_volumes_on_node(client: Client, node_id: str) -> list[PersistentVolume]:
    """Return the volumes that are stored on a node. Inactive copies of volumes are excluded."""
    volumes = list_volumes(client)
    return [volume for volume in volumes if volume.node_id == node_id and volume.id and volume.state != COPY]


def find_replaced(client: Client, namespace: str, name: str) -> tuple[PersistentVolume | None, list[PersistentVolume]]:
    """Fetch the volume that `adopt_volume` will replace, and all copies of that volume.

    Return the current volume (or None) and the list of copies.
    """
    with suppress(UserError):  # the adoption reports the same error
        response = get_volume(client, namespace, name)
        return response.volume if response.volume.id else None, list(response.copies)
    return None, []


def inspect_volumes(client: Client, volumes: Sequence[PersistentVolume]) -> list[VolumeDetails]:
    """Return the details of each volume.

    If a volume cannot be inspected, its size is reported as unknown and its deletion as permanent.
    """
    details: dict[tuple[str, str], VolumeDetails] = {}
    for namespace in sorted({volume.namespace for volume in volumes if volume.id}):
        ids = [volume.id for volume in volumes if volume.namespace == namespace and volume.id]
        with suppress(CloudlessError):
            response = client.call(INSPECT_VOLUMES, InspectVolumesRequest(namespace=namespace, ids=ids))
            details |= {(detail.node_id, detail.id): detail for detail in response.volumes}
    return [details.get((volume.node_id, volume.id), VolumeDetails()) for volume in volumes]
