"""Read the status of the cluster, and find or transfer its leader."""

from __future__ import annotations

from cloudless.client.transport.rpc_catalog import GET_STATUS, TRANSFER_LEADER
from cloudless.client.transport.sync_client import Client
from cloudless.errors import CloudlessError, NoQuorum
from cloudless.rpc.v1.cluster_pb2 import (
    GetStatusRequest,
    GetStatusResponse,
    TransferLeaderRequest,
    TransferLeaderResponse,
)

STALENESS_MAX_S = 5.0
RETRY_TIMEOUT_S = 4.0


def get_status(client: Client) -> GetStatusResponse:
    """Return the cluster status as one coordinator reports it. This works without a quorum."""
    return client.call(GET_STATUS, GetStatusRequest())


def get_current_status(client: Client) -> GetStatusResponse:
    """Prefer a coordinator with current state. One that has lost its disk or its peers reports a false outage."""
    status = get_status(client)
    for _ in client.addresses[1:]:
        if status.header.staleness_s <= STALENESS_MAX_S:
            break
        client.prefer_next_coordinator()
        try:
            other = client.call(GET_STATUS, GetStatusRequest(), timeout_s=RETRY_TIMEOUT_S)
        except CloudlessError:
            break
        if other.header.staleness_s <= STALENESS_MAX_S or other.header.coordinator_id == status.header.coordinator_id:
            return other
    return status


def get_leader(client: Client) -> tuple[str, int]:
    """Return the ID and the term of the leader. Raises NoQuorum if there is no leader."""
    header = get_current_status(client).header
    if not header.leader_id:
        raise NoQuorum("there is no leader", hint="run `cloudless cluster status` to see why")
    return header.leader_id, header.term


def transfer_leadership(client: Client, coordinator_id: str = "") -> TransferLeaderResponse:
    """Transfer leadership to a coordinator, or to any other coordinator if `coordinator_id` is empty."""
    return client.call(TRANSFER_LEADER, TransferLeaderRequest(to_coordinator_id=coordinator_id))
