"""Compute how long a node or its container runtime has been unavailable, to decide when its tasks are replaced.

The leader measures downtimes with its monotonic clock, and passes them to the planner in the mapping `unreachable_s`.
The key of an unreachable node is its ID, and the key of a failed container runtime is `runtime_key(node_id)`.
"""

from __future__ import annotations

from collections.abc import Mapping

from cloudless.core import keys
from cloudless.core.model.node_condition import find_shutdown
from cloudless.core.state.cluster_view import Node, View

REMOVED_S = float("inf")
"""The downtime of a removed node, which never returns under the same registration."""
REBOOT_GRACE_S = 300.0
POWER_OFF_GRACE_S = 45.0
"""Shorter than the grace for a reboot, because the host may stay off. It covers hosts that are powered on together."""


def node_downtime_s(view: View, node_id: str, unreachable_s: Mapping[str, float]) -> float | None:
    """Return the number of seconds for which a node has been unreachable.

    Return None if the node is reachable, and `REMOVED_S` if it was removed. A node whose info record this coordinator
    cannot read is not treated as removed.
    """
    node = view.nodes.get(node_id)
    if node is not None and node.reachable and node.info is not None:
        return None
    if (node is None or node.info is None) and keys.node_info(node_id) not in view.quarantined:
        return REMOVED_S
    if node is not None and node.reachable:
        return None
    return max(0.0, unreachable_s.get(node_id, 0.0))


def return_grace_s(node: Node | None) -> float:
    """Return how long to wait for an unreachable node that is expected back, before its image volumes are abandoned."""
    if node is None or node.info is None:
        return 0.0
    if node.in_planned_reboot:
        return float("inf")
    if shutdown := find_shutdown(node.info.conditions):
        return REBOOT_GRACE_S if shutdown.transient else POWER_OFF_GRACE_S
    # A returning agent clears its conditions a moment before the leader marks the node as reachable.
    return REBOOT_GRACE_S if node.info_revision > node.status_revision > 0 else 0.0


def runtime_key(node_id: str) -> str:
    """Return the key under which the downtime of a node's container runtime is stored. It is never a valid node ID."""
    return f"{node_id}/runtime"


def runtime_downtime_s(node_id: str, unreachable_s: Mapping[str, float]) -> float:
    """Return the number of seconds for which a node has reported the current failure of its container runtime."""
    return max(0.0, unreachable_s.get(runtime_key(node_id), 0.0))


def describe_downtime(node_id: str, absent_s: float) -> str:
    """Return the reason why a task on an unreachable or removed node is considered lost."""
    if absent_s == REMOVED_S:
        return f"node {node_id} was removed"
    # The downtime starts when the heartbeat timeout expires, so it is shorter than the time since the last heartbeat.
    return (
        f"node {node_id} has been unreachable for {absent_s:.0f} s"
        if absent_s >= 1
        else f"node {node_id} is unreachable"
    )
