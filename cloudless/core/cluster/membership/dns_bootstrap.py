"""Bootstrap a cluster from nodes that discover each other through DNS. The algorithm ensures that only one cluster is
created.

DNS may return different addresses to each node and on each lookup, so the nodes agree on node IDs instead. Each node
collects the nodes that expect the same number of initial members. Once it has found that many nodes, including itself,
it commits to that member set, which it saves to disk and never changes. It bootstraps when all nodes in the set have
committed to the same set. From then on, the procedure is the same as in `bootstrap`, with node IDs instead of
addresses. Nodes that arrive too late for the set join the existing cluster.

::

    nodes found, including this node     member set      action
    ───────────────────────────────────  ──────────────  ─────────────────────────────────────────────
    fewer than expected                  none yet        wait
    more than expected, no set yet       none            wait and report that there are too many nodes
    as many as expected                  those node IDs  wait until all nodes agree, then bootstrap
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from cloudless.core.cluster.membership.bootstrap import (
    BootstrapAction,
    BootstrapDecision,
    BootstrapStanding,
    InitialMember,
    decide_bootstrap,
)


@dataclass(frozen=True, slots=True)
class DnsMember:
    """A node's response during DNS-based bootstrap.

    `expected` is the number of initial members that the node waits for, or 0 if the node does not bootstrap.
    """

    member: InitialMember
    expected: int


def decide_dns_bootstrap(
    own: InitialMember,
    expected: int,
    member_set: Sequence[str],
    responses: Mapping[str, DnsMember],
    *,
    scheme: str = "http",
) -> tuple[tuple[str, ...], BootstrapDecision]:
    """Decide the next step in bootstrapping a cluster through DNS discovery. Return the initial members that this node
    has chosen, and its next action.

    The member set never changes once it has been chosen. `responses` has the other nodes' responses by address.
    """
    if any(response.member.standing is BootstrapStanding.MEMBER for response in responses.values()):
        return tuple(member_set), BootstrapDecision(BootstrapAction.JOIN, reason="a cluster already exists")
    by_id: dict[str, InitialMember] = {own.node_id: own}
    for address, response in sorted(responses.items()):
        member = response.member
        existing = by_id.setdefault(member.node_id, member)
        if existing.instance_id != member.instance_id:
            return tuple(member_set), BootstrapDecision(
                BootstrapAction.REFUSE, reason=f"two nodes have the same node ID {member.node_id} ({address})"
            )
    differing = sorted(a.member.node_id for a in responses.values() if a.expected not in (0, expected))
    if differing:
        reason = (
            f"this node expects {expected} initial members, but a different number is configured on "
            f"{', '.join(differing)}"
        )
        return tuple(member_set), BootstrapDecision(BootstrapAction.REFUSE, reason=reason)
    idle = {a.member.node_id for a in responses.values() if a.expected == 0}
    discovered = tuple(sorted(by_id.keys() - idle))
    if not member_set and len(discovered) < expected:
        names = ", ".join(discovered)
        return (), BootstrapDecision(
            BootstrapAction.WAIT,
            reason=f"discovered {len(discovered)} of the {expected} coordinators that are required to bootstrap "
            f"the cluster: {names}",
        )
    if not member_set and len(discovered) > expected:
        reason = (
            f"{len(discovered)} initial members responded, but only {expected} are expected: {', '.join(discovered)}"
        )
        return (), BootstrapDecision(BootstrapAction.WAIT, reason=reason)
    chosen = tuple(member_set) or discovered
    unresponsive = [node_id for node_id in chosen if node_id not in discovered]
    if unresponsive:
        return chosen, BootstrapDecision(
            BootstrapAction.WAIT, reason=f"waiting for {', '.join(unresponsive)} to respond"
        )
    members = {id: replace(own, expects=chosen) if id == own.node_id else by_id[id] for id in chosen}
    undecided = [id for id, member in members.items() if not member.expects]
    if undecided:
        return chosen, BootstrapDecision(
            BootstrapAction.WAIT,
            reason=f"node {', '.join(undecided)} has not yet discovered all coordinators that are required to "
            "bootstrap the cluster",
        )
    return chosen, decide_bootstrap(replace(own, expects=chosen), chosen, members, scheme=scheme)
