"""Delete, restore, release and adopt volumes. The caller is responsible for asking the user to confirm."""

from __future__ import annotations

from cloudless.client.operations.volumes.volume_lookup import find_data
from cloudless.client.transport.rpc_catalog import ADOPT_VOLUME, DELETE_VOLUME, RELEASE_VOLUME, UNDELETE_VOLUME
from cloudless.client.transport.sync_client import Client
from cloudless.core.text.qualified_names import qualified
from cloudless.rpc.v1.common_pb2 import ReadOptions, WriteOptions
from cloudless.rpc.v1.volume_pb2 import (
    AdoptVolumeRequest,
    DeleteVolumeRequest,
    DeleteVolumeResponse,
    PersistentVolume,
    ReleaseVolumeRequest,
    UndeleteVolumeRequest,
)


def plan_volume_deletion(
    client: Client,
    namespace: str,
    name: str,
    *,
    node_id: str = "",
    volume_id: str = "",
    purge: bool = False,
    request_id: str = "",
    read: ReadOptions | None = None,
) -> PersistentVolume:
    """Select the data for `delete_volume`. Raises NotFound, or Conflict if the name is ambiguous.

    With a `request_id`, nothing is looked up, because a repeated request must be identical to the first request.
    """
    target = PersistentVolume(namespace=namespace, name=name, node_id=node_id, id=volume_id)
    return target if request_id else find_data(client, target, purge=purge, read=read)


def delete_volume(
    client: Client, target: PersistentVolume, *, purge: bool = False, request_id: str = "", if_revision: int = 0
) -> DeleteVolumeResponse:
    """Delete the data that `plan_volume_deletion` selected. With `purge`, the data is not moved to the trash."""
    request = DeleteVolumeRequest(
        options=WriteOptions(request_id=request_id, if_revision=if_revision),
        namespace=target.namespace,
        name=target.name,
        node_id=target.node_id,
        id=target.id,
        purge=purge,
    )
    return client.call(DELETE_VOLUME, request)


def undelete_volume(
    client: Client,
    namespace: str,
    name: str,
    *,
    new_name: str = "",
    node_id: str = "",
    volume_id: str = "",
    request_id: str = "",
) -> PersistentVolume:
    """Restore a volume from the trash, optionally under a new name. An existing volume is never replaced."""
    request = UndeleteVolumeRequest(
        options=WriteOptions(request_id=request_id),
        namespace=namespace,
        name=name,
        id=volume_id,
        node_id=node_id,
        new_name=new_name,
    )
    return client.call(UNDELETE_VOLUME, request).volume


def release_volume(client: Client, namespace: str, name: str, *, request_id: str = "", if_revision: int = 0) -> None:
    """Detach a volume from its node, so that the next task starts with an empty volume. No data is deleted."""
    options = WriteOptions(request_id=request_id, if_revision=if_revision)
    client.call(RELEASE_VOLUME, ReleaseVolumeRequest(options=options, namespace=namespace, name=name))


def adopt_volume(
    client: Client,
    namespace: str,
    name: str,
    *,
    node_id: str = "",
    volume_id: str = "",
    request_id: str = "",
    if_revision: int = 0,
) -> PersistentVolume:
    """Replace the data of a volume with one of its copies. The previous data is kept as a copy."""
    options = WriteOptions(request_id=request_id, if_revision=if_revision)
    request = AdoptVolumeRequest(options=options, namespace=namespace, name=name, node_id=node_id, id=volume_id)
    return client.call(ADOPT_VOLUME, request).volume


def describe_deletion(volume: PersistentVolume, response: DeleteVolumeResponse) -> str:
    """Return a status message for a deleted volume. The message is printed after the volume's name."""
    undelete = f"cloudless volume undelete {qualified(volume.namespace, volume.name)}"
    reason = f", because {response.permanent_reason}" if response.permanent_reason else ""
    if volume.state == "COPY":
        deleted = f"copy {volume.id} on node {volume.node_id} deleted"
        if not response.undoable:
            return f"{deleted} permanently{reason}"
        return f"{deleted}; to recover it within 24 hours, run `{undelete} --id {volume.id} --as NAME`"
    if response.undoable:
        protect = " and protect the volume again" if volume.HasField("protection") else ""
        return f"deleted; to undo this within 24 hours, run `{undelete}`{protect}"
    if response.node_ids:
        nodes = ", ".join(response.node_ids)
        return f"deleted permanently{reason}; the volume's data is being removed from these nodes: {nodes}"
    return "deleted"
