"""Clone a volume from its standby or its newest backup."""

from __future__ import annotations

import time
from collections.abc import Sequence

from cloudless.client.operations.volumes.volume_lookup import list_volumes
from cloudless.client.transport.rpc_catalog import CLONE_VOLUME
from cloudless.client.transport.sync_client import Client
from cloudless.core.text.backup_labels import format_backup_time
from cloudless.core.text.durations import format_age
from cloudless.core.text.folder_names import replace_folder_names
from cloudless.core.text.qualified_names import qualified
from cloudless.rpc.v1.common_pb2 import WriteOptions
from cloudless.rpc.v1.volume_pb2 import PersistentVolume
from cloudless.rpc.v1.volume_restore_pb2 import CloneVolumeRequest


def start_clone(
    client: Client,
    source: tuple[str, str],
    target: tuple[str, str],
    *,
    at_ms: int = 0,
    share_data: bool = False,
    allow_outbound: bool = False,
    request_id: str = "",
) -> str:
    """Return the order ID for `wait_restored`. Both volumes are given as a namespace and a name."""
    request = CloneVolumeRequest(
        options=WriteOptions(request_id=request_id),
        namespace=source[0],
        name=source[1],
        new_namespace=target[0],
        new_name=target[1],
        at_ms=at_ms,
        share_data=share_data,
        allow_outbound=allow_outbound,
    )
    return client.call(CLONE_VOLUME, request).order


def describe_foreign_clones(client: Client, namespaces: Sequence[str]) -> list[str]:
    """Name the volumes in `namespaces` that were cloned from outside them."""
    volumes = [volume for namespace in namespaces for volume in list_volumes(client, namespace)]
    return [
        f"{volume.namespace}/{volume.name} (a clone of {source.namespace}/{source.volume})"
        for volume in volumes
        if (source := volume.restore.source).namespace not in ("", *namespaces)
    ]


def describe_clone(volume: PersistentVolume) -> str:
    source = volume.restore.source
    origin = f"{'the standby' if source.standby_of else 'a backup'} of {qualified(source.namespace, source.volume)}"
    age = format_age(source.captured_at_ms, int(time.time() * 1000))
    data = f"data from {age} ago ({format_backup_time(source.captured_at_ms)})"
    return replace_folder_names(
        f"volume {volume.name} was cloned on node {volume.restore.node_id} from {origin}, with {data}"
    )
