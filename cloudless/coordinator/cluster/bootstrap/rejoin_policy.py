"""Decide whether a coordinator may rejoin the cluster after its etcd member was removed. To rejoin, the coordinator
archives its data and joins as a new member.

A removed member cannot use its data, but the data may be the last remaining copy. It is therefore archived only in
these cases:

- The operator has set CLOUDLESS_REJOIN.
- The cluster expects this node as a replacement (`cluster replace … ID`).
- The member was a learner that was dropped because it made no progress.

In all other cases the coordinator exits with instructions for the operator.
"""

from __future__ import annotations

from collections.abc import Sequence

from loguru import logger

from cloudless.adapters.etcd_process.membership_marker import Marker, MarkerState
from cloudless.adapters.grpc.channel import Dialer
from cloudless.coordinator.cluster.bootstrap.discovery import PeerDiscovery
from cloudless.coordinator.cluster.membership.self_removal import REMOVED_HINT
from cloudless.coordinator.cluster.peers.one_shot_rpc import call_once
from cloudless.errors import CloudlessError, MemberRemoved
from cloudless.rpc.v1 import cluster_pb2 as pb
from cloudless.rpc.v1 import common_pb2
from cloudless.settings import CoordinatorSettings

AUTOPILOT_QUERY_TIMEOUT_S = 1.5


async def check_rejoin(settings: CoordinatorSettings, marker: Marker, others: PeerDiscovery) -> None:
    """Verify that this coordinator may rejoin as a new member. Otherwise, raise MemberRemoved with a hint."""
    own_id = settings.node_id
    if settings.rejoin:
        logger.warning(
            "coordinator {} is no longer a member; joining as a new member because CLOUDLESS_REJOIN is set", own_id
        )
        return
    answers = (await others.query()).answers.values()
    if any(own_id in answer.awaited for answer in answers):
        logger.warning(
            "coordinator {} is joining etcd as a new member: its old member was removed, and the cluster expects it "
            "to rejoin",
            own_id,
        )
        return
    member_id = int(marker.member_id or "0", 16)
    if any(member_id in answer.dropped_member_ids for answer in answers):
        logger.warning(
            "learner {} was removed from etcd because its replication stalled; requesting to rejoin",
            own_id,
        )
        return
    left = marker.state is MarkerState.LEFT
    message = f"{own_id} has left the cluster" if left else f"the etcd member of {own_id} was removed from the cluster"
    raise MemberRemoved(message, hint=REMOVED_HINT)


async def query_promotion_blocker(dialler: Dialer, others: Sequence[str], own_id: str) -> str:
    """Return the reason why the autopilot has not promoted this learner yet. Return "" if no coordinator reports a
    reason.
    """
    read = common_pb2.ReadOptions(consistency=common_pb2.CONSISTENCY_STALE)
    for address in others:
        try:
            answer = await call_once(
                dialler,
                address,
                lambda stub: stub.GetAutopilot(pb.GetAutopilotRequest(read=read), timeout=AUTOPILOT_QUERY_TIMEOUT_S),
            )
        except CloudlessError:
            continue
        return "; ".join(wait.reason for wait in answer.status.waits if wait.subject == own_id)
    return ""
