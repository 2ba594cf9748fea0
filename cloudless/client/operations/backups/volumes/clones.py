"""Clone a volume from its standby or its newest backup."""

from __future__ import annotations

import time
from collections.abc import Sequence
from contextlib import suppress

from cloudless.client.operations.feature_level import fetch_feature_level
from cloudless.client.operations.volumes.volume_lookup import list_volumes
from cloudless.client.transport.old_coordinator import require_version
from cloudless.client.transport.rpc_catalog import CLONE_VOLUME
from cloudless.client.transport.sync_client import Client
from cloudless.core import feature_gates
from cloudless.core.text.backup_labels import format_backup_time
from cloudless.core.text.durations import format_age
from cloudless.core.text.qualified_names import qualified
from cloudless.core.versions import has_reached
from cloudless.errors import Conflict, MethodNotAllowed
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
    require_time_support(client, at_ms)
    with require_version("0.12", "clone a volume"):
        return client.call(CLONE_VOLUME, request).order


def require_time_support(client: Client, at_ms: int) -> None:
    """An older coordinator would ignore the time, and copy the newest data."""
    if at_ms and not has_reached(fetch_feature_level(client), feature_gates.WAL_STREAMING):
        raise Conflict("--at requires feature level 0.13", hint="run `cloudless upgrade`, and finish the upgrade")


def describe_foreign_clones(client: Client, namespaces: Sequence[str]) -> list[str]:
    """Name the volumes in `namespaces` that were cloned from outside them."""
    volumes: list[PersistentVolume] = []
    with suppress(MethodNotAllowed):  # A coordinator without volumes has no clones.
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
    return f"volume {volume.name} was cloned on node {volume.restore.node_id} from {origin}, with {data}"
