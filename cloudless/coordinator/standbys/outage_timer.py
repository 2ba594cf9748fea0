"""Measure the outages of nodes for `core.volumes.volume_fencing`."""

from __future__ import annotations

import math

from cloudless.coordinator.agents.heartbeats import HeartbeatTable
from cloudless.coordinator.state.cluster_state_replica import Replica
from cloudless.core import keys
from cloudless.core.state import Applied
from cloudless.core.volumes.volume_fencing import NodeOutage
from cloudless.ports import Clock

_NODE_KINDS = frozenset({keys.Kind.NODE_STATUS, keys.Kind.NODE_INFO})
BUFFERED_HEARTBEATS_S = 2.0
"""Heartbeats that arrive this soon after the quorum has returned may have been sent before it was lost."""


class OutageTimer:
    """Times an outage from the moment at which this process sees it, so the result is never too long.

    Followers time outages too. Otherwise, every leader change would restart the wait for a fence.
    """

    def __init__(self, replica: Replica, heartbeats: HeartbeatTable, clock: Clock) -> None:
        self._replica = replica
        self._heartbeats = heartbeats
        self._clock = clock
        self._outages: dict[str, tuple[tuple[int, int], float]] = {}
        self._pool_failures: dict[str, tuple[int, float]] = {}
        replica.listen(self._apply)

    def observe(self, node_id: str) -> NodeOutage:
        """Return a node's outage. The result applies to the current view, so use it before the next await."""
        node, now_s = self._replica.machine.nodes.get(node_id), self._clock.monotonic_s()
        pool_failed_s = self._time_pool_failure(node_id)
        if node is None or node.status is None or node.reachable:
            self._outages.pop(node_id, None)
            return NodeOutage(pool_failed_s=pool_failed_s)
        # The node may have been reachable between two calls. The revision of the status does not identify an outage,
        # because it also changes with the node's reliability score.
        outage_id = (node.status.term, node.status.since_ms)
        if node_id not in self._outages or self._outages[node_id][0] != outage_id:
            self._outages[node_id] = (outage_id, now_s)
        return NodeOutage(
            unreachable_s=now_s - self._outages[node_id][1],
            quorum_age_s=self._quorum_age_s(node_id),
            pool_failed_s=pool_failed_s,
        )

    def _time_pool_failure(self, node_id: str) -> float:
        node, now_s = self._replica.machine.nodes.get(node_id), self._clock.monotonic_s()
        if node is None or (failure := node.pool_failure) is None:
            self._pool_failures.pop(node_id, None)
            return 0.0
        if node_id not in self._pool_failures or self._pool_failures[node_id][0] != failure.since_ms:
            self._pool_failures[node_id] = (failure.since_ms, now_s)
        return now_s - self._pool_failures[node_id][1]

    def _apply(self, applied: Applied) -> None:
        for transition in applied.transitions if applied.kinds & _NODE_KINDS else ():
            if transition.kind in _NODE_KINDS and (parsed := keys.parse(transition.key)):
                self.observe(parsed.parts[0])

    def _quorum_age_s(self, node_id: str) -> float:
        quorum_age_s, heartbeat_age_s = self._replica.quorum_age_s, self._heartbeats.find_heartbeat_age_s(node_id)
        has_returned = heartbeat_age_s is not None and heartbeat_age_s < quorum_age_s - BUFFERED_HEARTBEATS_S
        return math.inf if has_returned else quorum_age_s
