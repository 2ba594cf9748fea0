"""Decide which nodes are reachable, based on the time since their last heartbeat.

::

    status         heartbeat within the timeout  heartbeat timed out      no heartbeat seen by this leader
    ─────────────  ────────────────────────────  ───────────────────────  ────────────────────────────────
    none yet       REACHABLE                     UNREACHABLE              UNREACHABLE after the timeout
    REACHABLE      (unchanged)                   UNREACHABLE              UNREACHABLE after the timeout
    UNREACHABLE    REACHABLE                     (unchanged)              (unchanged)

If an agent has announced a restart, its timeout is extended to `RESTART_GRACE_S`, because its tasks keep running.

Nodes that fail together time out up to one heartbeat period apart. The first node therefore waits briefly for other
nodes that are about to time out. Otherwise, its replacement tasks could be placed on a node that is also down, or take
the capacity that the failover of a protected volume needs.

A new leader initially has no heartbeats. It gives every node a full timeout, counted from when it started listening,
before it marks the node as unreachable. It never marks a node as reachable without a heartbeat. A leader change
therefore does not cause any status to flap. Only changed statuses are written.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import NamedTuple

from cloudless.core import keys
from cloudless.core.model import NodeStatus, Reachability
from cloudless.core.plan import Change, Precondition, PutRecord
from cloudless.core.state.cluster_view import Node, View

RESTART_GRACE_S = 60.0
"""The time allowed for an agent to be upgraded or restarted by its supervisor."""


class LivenessPlan(NamedTuple):
    """Node status changes, and the seconds until the next heartbeat timeout expires."""

    changes: tuple[Change, ...] = ()
    next_deadline_s: float | None = None


def plan_liveness(
    view: View,
    silent_s: Mapping[str, float],
    now_ms: int,
    term: int,
    timeout_s: float,
    listening_s: float = 0.0,
    awaited_s: Mapping[str, float] | None = None,
    batch_window_s: float = 0.0,
) -> LivenessPlan:
    """Plan updates to the reachability status of nodes. Nodes without an info record are skipped.

    `silent_s` maps each node that has sent a heartbeat to the seconds since its last heartbeat. For a node that joined
    recently and whose first heartbeat has not arrived yet, `awaited_s` is used instead. All other nodes use
    `listening_s`, the time for which this leader has been listening for heartbeats. Timeouts that are less than
    `batch_window_s` apart take effect together.
    """
    changes: list[Change] = []
    deadlines: list[float] = []
    timed_out_keys: set[str] = set()
    overdue_s = 0.0
    for node_id in sorted(view.nodes):
        node = view.nodes[node_id]
        if node.info is None:
            continue
        default_silence_s = (awaited_s or {}).get(node_id, listening_s)
        silence_s = max(0.0, silent_s.get(node_id, default_silence_s))
        limit_s = max(timeout_s, RESTART_GRACE_S) if node.info.restarting and node.reachable else timeout_s
        reachability = _find_reachability(node, silence_s, limit_s, has_heartbeat=node_id in silent_s)
        if reachability is not Reachability.UNREACHABLE and silence_s < limit_s:
            deadlines.append(limit_s - silence_s)
        if reachability is not None and (node.status is None or node.status.reachability is not reachability):
            reason = (
                "heartbeat received"
                if reachability is Reachability.REACHABLE
                else f"no heartbeat for {silence_s:.1f} s"
            )
            previous = node.status or NodeStatus(reachability=reachability)
            status = replace(previous, reachability=reachability, since_ms=now_ms, reason=reason, term=term)
            changes.append(_change_status(node, status))
            if reachability is Reachability.UNREACHABLE:
                timed_out_keys.add(keys.node_status(node_id))
                overdue_s = max(overdue_s, silence_s - limit_s)
    if deadlines and overdue_s + min(deadlines) < batch_window_s:
        changes = [change for change in changes if change.puts[0].key not in timed_out_keys]
    return LivenessPlan(tuple(changes), min(deadlines, default=None))


def _find_reachability(node: Node, silence_s: float, timeout_s: float, *, has_heartbeat: bool) -> Reachability | None:
    if silence_s >= timeout_s:
        return Reachability.UNREACHABLE
    if has_heartbeat:
        return Reachability.REACHABLE
    return node.status.reachability if node.status else None


def _change_status(node: Node, status: NodeStatus) -> Change:
    key = keys.node_status(node.id)
    return Change(
        puts=(PutRecord(key, status),),
        preconditions=(
            Precondition(key, node.status_revision),
            Precondition(keys.node_info(node.id), node.info_revision),
        ),
        reason=f"node {node.id} is {status.reachability.value.lower()}: {status.reason}",
    )
