"""Plan the recovery of a cluster whose members have all restarted at new addresses.

etcd finds its peers by the addresses in its own data, and it needs a quorum to change them. Members that have all moved
therefore never find each other. The coordinators still can, through their configured API addresses. Once a majority of
the last known voters has responded with the expected member ID and cluster ID, their etcd members start with a relay
that forwards each old address to the new address. The resulting quorum stores the new addresses, and the relay stops.

::

    coordinators that respond                          action of a restarting coordinator
    ─────────────────────────────────────────────────  ──────────────────────────────────────────────────
    any coordinator that has a quorum                  asks it to update the member list, as usual
    fewer than a majority of the voters                waits and reports the missing voters
    a majority, all at their old addresses             starts normally
    a majority, some at new addresses                  relays from the old addresses to the new addresses

This cannot lose data, because the same members form the quorum and only their addresses change. A coordinator whose IDs
do not match the list is ignored, even if its name matches.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from cloudless.core.cluster.membership.quorum import quorum_of


@dataclass(frozen=True, slots=True)
class MemberAddress:
    """The last known address of an etcd member.

    `member_id` is hexadecimal, and `address` has the form host:port.
    """

    member_id: str
    address: str
    learner: bool = False


@dataclass(frozen=True, slots=True)
class RespondingPeer:
    """A coordinator that responded to the current query.

    `serves` means that the coordinator belongs to a working cluster.
    """

    node_id: str
    member_id: str
    cluster_id: str
    address: str
    serves: bool = False


@dataclass(frozen=True, slots=True)
class Relocation:
    """The relay configuration for members that have moved.

    `routes` maps each old address to the new address. It is empty if no relay is needed.
    """

    routes: Mapping[str, str] = field(default_factory=dict)
    reason: str = ""


def plan_relocation(
    own: RespondingPeer, members: Mapping[str, MemberAddress], peers: Sequence[RespondingPeer]
) -> Relocation:
    """Decide how to recover after etcd members have changed their addresses. The result specifies whether etcd must
    start with a relay.

    `members` has the last known members by node ID, including this node.
    """
    if any(peer.serves for peer in peers):
        return Relocation(reason="other coordinators have a quorum and will update the etcd member addresses")
    verified = [peer for peer in (own, *peers) if _is_known(peer, members, own.cluster_id)]
    current_addresses = {peer.node_id: peer.address for peer in verified}
    voters = sorted(node_id for node_id, member in members.items() if not member.learner)
    missing = [node_id for node_id in voters if node_id not in current_addresses]
    if not voters or len(voters) - len(missing) < quorum_of(len(voters)):
        return Relocation(
            reason=f"waiting for a majority of the voters to respond; missing: {', '.join(missing) or 'all'}"
        )
    routes = {
        members[id].address: address for id, address in current_addresses.items() if members[id].address != address
    }
    if set(routes) & set(current_addresses.values()):
        return Relocation(
            reason="an etcd member is using another member's previous address; change the other member's "
            "address first, then reuse the old address"
        )
    return Relocation(
        routes,
        "" if routes else "no update is needed, because no reachable etcd member has changed its address",
    )


def _is_known(peer: RespondingPeer, members: Mapping[str, MemberAddress], cluster_id: str) -> bool:
    member = members.get(peer.node_id)
    return member is not None and peer.member_id == member.member_id and peer.cluster_id == cluster_id != ""
