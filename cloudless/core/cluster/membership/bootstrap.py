"""Bootstrap a cluster from a static list of member addresses. The algorithm ensures that only one cluster is created.

Each initial member queries the status of all initial members. A node starts etcd as "new" only when *all* of them have
responded, all list the same initial members, and none belongs to a cluster yet. They then start with an identical
member list and token, from which etcd derives the cluster ID. That cluster needs a majority of exactly these members,
so a second cluster cannot form.

::

    responses of the initial members                          action of a fresh node
    ───────────────────────────────────────────────────────  ──────────────────────────────
    some node is already a member                             joins through that node as a new member
    some node lost its data, and no node is a member          waits, to avoid replacing an earlier cluster
    the responses contradict each other or this node          refuses and reports the reason
    all responded, all fresh or forming with the same set     bootstraps with the static list
    anything else                                             waits and reports the missing nodes
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from enum import Enum


class BootstrapStanding(Enum):
    """The state of a node during cluster bootstrap."""

    FRESH = "fresh"
    FORMING = "forming"
    MEMBER = "member"
    LOST = "lost"


@dataclass(frozen=True, slots=True, kw_only=True)
class InitialMember:
    """An initial member's response to a bootstrap query.

    `expects` lists the addresses that the member was configured with. `token` is set once the member starts to form the
    cluster. `instance_id` is generated at each process start, and is "" if unknown. It detects two nodes that share a
    node ID, and two addresses that point to the same node.
    """

    node_id: str
    raft_address: str
    standing: BootstrapStanding
    expects: tuple[str, ...] = ()
    token: str = ""
    instance_id: str = ""


class BootstrapAction(Enum):
    WAIT = "wait"
    FOUND = "found"
    JOIN = "join"
    REFUSE = "refuse"


@dataclass(frozen=True, slots=True)
class BootstrapDecision:
    """The next bootstrap action for a node.

    `initial_cluster` (pairs of name and peer URL) and `token` are set only for FOUND. `reason` is a message for the
    user.
    """

    verdict: BootstrapAction
    initial_cluster: tuple[tuple[str, str], ...] = ()
    token: str = ""
    reason: str = ""


def decide_bootstrap(
    own: InitialMember, expected: Sequence[str], responses: Mapping[str, InitialMember], *, scheme: str = "http"
) -> BootstrapDecision:
    """Decide what a node without cluster data does at startup. The node can bootstrap a cluster, join a cluster, wait,
    or refuse to start.

    `responses` is keyed by address and omits the addresses that did not respond.
    """
    if any(response.standing is BootstrapStanding.MEMBER for response in responses.values()):
        return BootstrapDecision(BootstrapAction.JOIN, reason="a cluster already exists")
    unresponsive = sorted(set(expected) - responses.keys())
    if unresponsive:
        return BootstrapDecision(BootstrapAction.WAIT, reason=f"waiting for {', '.join(unresponsive)} to respond")
    by_id = {response.node_id: response for response in responses.values()}
    id_conflict = _find_id_conflict(own, responses)
    if id_conflict:
        return BootstrapDecision(BootstrapAction.REFUSE, reason=id_conflict)
    if own.node_id not in by_id:
        return BootstrapDecision(
            BootstrapAction.REFUSE,
            reason=f"node {own.node_id} is not one of the initial members ({', '.join(sorted(expected))})",
        )
    if len({response.raft_address for response in responses.values()}) != len(responses):
        return BootstrapDecision(
            BootstrapAction.REFUSE,
            reason="cannot bootstrap the cluster because two coordinators have the same Raft address",
        )
    lost = sorted(response.node_id for response in responses.values() if response.standing is BootstrapStanding.LOST)
    if lost:
        return BootstrapDecision(
            BootstrapAction.WAIT,
            reason=f"this node will not bootstrap a new cluster, because coordinator {', '.join(lost)} belongs "
            "to an existing cluster but has lost its data",
        )
    differing = sorted(a.node_id for a in responses.values() if set(a.expects) != set(expected))
    if differing:
        return BootstrapDecision(
            BootstrapAction.REFUSE,
            reason=f"the list of initial members on this node differs from the list on node {', '.join(differing)}",
        )
    members = tuple(sorted((a.node_id, f"{scheme}://{a.raft_address}") for a in by_id.values()))
    token = build_token(members)
    if any(response.token not in ("", token) for response in responses.values()):
        return BootstrapDecision(
            BootstrapAction.REFUSE,
            reason="cannot bootstrap the cluster because one of the expected coordinators is already bootstrapping "
            "a different cluster",
        )
    return BootstrapDecision(BootstrapAction.FOUND, members, token)


def find_bootstrap_blocker(
    responses: Mapping[str, BootstrapStanding],
    unresponsive: Sequence[str],
    own: Sequence[str],
    remembered: Sequence[str],
) -> str:
    """Return the reason why a new node must not bootstrap a single-node cluster yet. Return "" if the node may
    bootstrap.

    A node with this configuration may have created a cluster earlier and then lost its data directory. Bootstrapping
    again would create a second cluster, so every source that could know about an earlier cluster must confirm that
    there is none. The very first coordinator has no seeds, or only seeds that report that they are fresh.

    `responses` has the states of the other nodes by address. `unresponsive` lists the seeds that do not respond or
    cannot be resolved. `own` lists the seeds that point to this node. `remembered` lists the cluster addresses that are
    saved in the data directory.
    """
    if remembered:
        return (
            "this node previously belonged to a cluster and is waiting for one of its coordinators to respond "
            f"({', '.join(remembered)})"
        )
    for standing, description in (
        (BootstrapStanding.LOST, "has lost its data"),
        (BootstrapStanding.FORMING, "is already forming a cluster"),
    ):
        if addresses := sorted(address for address, reported in responses.items() if reported is standing):
            return (
                "this node will not bootstrap a new cluster, because one may already exist (the coordinator at "
                f"{', '.join(addresses)} {description})"
            )
    if unresponsive:
        return (
            f"waiting for {', '.join(unresponsive)} to confirm that no cluster exists yet; if this is the first "
            "coordinator, start it without CLOUDLESS_RAFT_JOIN_ADDR"
        )
    if own and not responses:
        return (
            f"the join address {', '.join(own)} points only to this node; unset CLOUDLESS_RAFT_JOIN_ADDR to "
            "bootstrap a new cluster"
        )
    return ""


def _find_id_conflict(own: InitialMember, responses: Mapping[str, InitialMember]) -> str:
    """Describe a node ID conflict among the initial members, or return "" if there is none. A conflict occurs if two
    addresses point to the same node, or if two nodes share an ID.
    """
    for address, response in sorted(responses.items()):
        for other_address, other in sorted(responses.items()):
            if address < other_address and response.node_id == other.node_id:
                same = response.instance_id == other.instance_id
                if same and response.instance_id == own.instance_id != "":
                    return f"the addresses {address} and {other_address} both point to this node"
                if same:
                    return f"the addresses {address} and {other_address} point to the same node, {response.node_id}"
                return f"the nodes at {address} and {other_address} have the same node ID {response.node_id}"
        if response.node_id == own.node_id and response.instance_id != own.instance_id and response.instance_id:
            return f"the node at {address} has the same ID as this node ({own.node_id})"
    return ""


def build_token(members: Sequence[tuple[str, str]]) -> str:
    """Derive a deterministic etcd cluster token from the member list."""
    text = ",".join(f"{name}={url}" for name, url in sorted(members))
    return "cloudless-" + hashlib.blake2b(text.encode(), digest_size=12).hexdigest()
