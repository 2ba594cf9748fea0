"""Free up space in etcd."""

from __future__ import annotations

from cloudless.client.transport.rpc_catalog import MAKE_ROOM
from cloudless.client.transport.sync_client import Client
from cloudless.rpc.v1.maintenance_pb2 import MakeRoomRequest, MakeRoomResponse


def run_etcd_maintenance(client: Client, *, dry_run: bool = False) -> MakeRoomResponse:
    """Compact the store, defragment one member at a time, and clear the space alarm if enough space was freed.

    This can take minutes, so the timeout of `client` does not apply.
    """
    return client.call(MAKE_ROOM, MakeRoomRequest(dry_run=dry_run), timeout_s=MAKE_ROOM.attempt_s)
