"""Rotate the cluster key, which encrypts the private keys of the CAs, and describe the progress of a rotation."""

from __future__ import annotations

from typing import TYPE_CHECKING

from cloudless.client.operations.polling import wait_for
from cloudless.client.transport.rpc_catalog import GET_CLUSTER_KEY, ROTATE_CLUSTER_KEY
from cloudless.rpc.v1.common_pb2 import ReadOptions, WriteOptions
from cloudless.rpc.v1.identity_pb2 import GetClusterKeyRequest, GetClusterKeyResponse, RotateClusterKeyRequest
from cloudless.rpc.v1.objects_pb2 import KeyPhase

if TYPE_CHECKING:
    from cloudless.client.transport.sync_client import Client


def get_cluster_key(client: Client, *, read: ReadOptions | None = None) -> GetClusterKeyResponse:
    """Return the ID of the cluster key and the state of its rotation. The key itself is not returned."""
    return client.call(GET_CLUSTER_KEY, GetClusterKeyRequest(read=read))


def rotate_cluster_key(client: Client, timeout_s: float, request_id: str = "") -> GetClusterKeyResponse:
    """Rotate the cluster key and wait until all data is encrypted with the new key.

    If `timeout_s` is 0, return without waiting. Raises WaitTimeout or Conflict.
    """
    client.call(ROTATE_CLUSTER_KEY, RotateClusterKeyRequest(options=WriteOptions(request_id=request_id)))

    def poll() -> tuple[bool, GetClusterKeyResponse, str]:
        response = get_cluster_key(client)
        return response.phase == KeyPhase.KEY_PHASE_DONE, response, describe_key_rotation(response)

    return wait_for(poll, timeout_s, "rotated: cluster key") if timeout_s else poll()[1]


def describe_key_rotation(response: GetClusterKeyResponse) -> str:
    """Return a description of the progress of a cluster key rotation."""
    awaited = ", ".join(response.awaited)
    match response.phase:
        case KeyPhase.KEY_PHASE_WANTED:
            return "the leader is generating a new cluster key"
        case KeyPhase.KEY_PHASE_DISTRIBUTING if awaited:
            return f"the new cluster key is being distributed; these coordinators do not have it yet: {awaited}"
        case KeyPhase.KEY_PHASE_DISTRIBUTING:
            return "all coordinators have the new cluster key, and the leader is switching to it"
        case KeyPhase.KEY_PHASE_DONE if awaited:
            return f"the cluster key was rotated, but these coordinators have not fetched the new key yet: {awaited}"
        case KeyPhase.KEY_PHASE_DONE:
            return "the cluster key was rotated, and all coordinators have the new key"
        case _:
            return "never rotated"
