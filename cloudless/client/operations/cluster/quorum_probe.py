"""Query the state of another coordinator before a recovery from a loss of quorum."""

from __future__ import annotations

from cloudless.client.operations.backups.state import get_schedule
from cloudless.client.transport.rpc_catalog import GET_FORMATION
from cloudless.client.transport.sync_client import Client
from cloudless.core.backups.state.quorum_recovery import OtherCoordinator, Survivor
from cloudless.errors import CloudlessError
from cloudless.ports import Credentials
from cloudless.rpc.v1.cluster_pb2 import GetFormationRequest
from cloudless.rpc.v1.common_pb2 import CONSISTENCY_LINEARIZABLE, ReadOptions


def probe_coordinator(
    address: str, etcd_cluster_id: str, timeout_s: float, credentials: Credentials | None
) -> OtherCoordinator | None:
    """Query the state of a coordinator. Return None if the coordinator does not respond.

    `etcd_cluster_id` identifies the etcd cluster that is being recovered.
    """
    with Client((address,), timeout_s, credentials) as client:
        try:
            formation = client.call(GET_FORMATION, GetFormationRequest(with_log=True))
        except CloudlessError:
            return None
        has_leader = _has_quorum(client)
    has_data = formation.phase == "member" and formation.etcd_cluster_id == etcd_cluster_id
    return OtherCoordinator(
        node_id=formation.node_id,
        address=address,
        has_leader=has_leader,
        has_data=has_data,
        supersedes=etcd_cluster_id in formation.supersedes,
        survivor=Survivor(formation.log_term, formation.log_index, formation.node_id)
        if has_data and formation.log_index
        else None,
    )


def _has_quorum(client: Client) -> bool:
    """Return whether a coordinator has a quorum. The test is a linearizable read.

    The leader that a coordinator reports may be stale, so it does not prove a quorum.
    """
    linearizable = ReadOptions(consistency=CONSISTENCY_LINEARIZABLE)
    try:
        get_schedule(client, read=linearizable)
    except CloudlessError:
        return False
    return True
