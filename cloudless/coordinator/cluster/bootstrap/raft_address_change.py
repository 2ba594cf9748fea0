"""Detect and store changed Raft addresses when coordinators restart.

A restarting coordinator contacts the other coordinators at their API addresses to learn their current Raft addresses.
`core.cluster.membership.address_change` makes the decision. This module prepares its input and updates the member list
once the members have reconnected.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping

from loguru import logger

from cloudless.adapters.etcd.admin_client import EtcdAdmin
from cloudless.adapters.etcd_process.membership_marker import Marker
from cloudless.coordinator.cluster.bootstrap.discovery import Answers
from cloudless.core.cluster.membership.address_change import MemberAddress, Relocation, RespondingPeer, plan_relocation
from cloudless.errors import CloudlessError
from cloudless.settings import CoordinatorSettings

SETTLE_S = 30.0
"""How long to wait for the other members' address updates. Later members update theirs through the running cluster."""
PAUSE_S = 0.2


def find_relocation(
    settings: CoordinatorSettings, marker: Marker, seats: Mapping[str, MemberAddress], answers: Answers
) -> Relocation:
    """Detect changes to the Raft addresses of etcd members, and decide whether Raft traffic needs a temporary relay.
    The decision uses the identities and addresses that the other coordinators report.
    """
    own = RespondingPeer(settings.node_id, marker.member_id, marker.cluster_id, settings.raft_address)
    peers = [
        RespondingPeer(
            answer.node_id,
            f"{answer.member_id:x}",
            answer.etcd_cluster_id,
            answer.raft_address,
            answer.serves,
        )
        for answer in answers.values()
        if answer.node_id != settings.node_id
    ]
    return plan_relocation(own, seats, peers)


async def update_member_addresses(admin: EtcdAdmin, member_id: int, peer_url: str, routes: Mapping[str, str]) -> None:
    """Update the local member's peer URL in etcd. Then wait up to `SETTLE_S` for the other members to update their
    URLs.
    """
    deadline_s = asyncio.get_running_loop().time() + SETTLE_S
    while True:
        try:
            members = await admin.members()
            own = next((member for member in members if member.id == member_id), None)
            if own is not None and own.peer_urls != (peer_url,):
                await admin.update_peer_urls(member_id, [peer_url])
                continue
            registered = {url.partition("://")[2] for member in members for url in member.peer_urls}
            if not registered & routes.keys():
                return
        except CloudlessError as error:
            logger.debug("cannot store the new addresses of the etcd members yet: {}", error)
        if asyncio.get_running_loop().time() > deadline_s:
            logger.warning(
                "timed out waiting for all etcd members to register their new Raft addresses; continuing anyway"
            )
            return
        await asyncio.sleep(PAUSE_S)
