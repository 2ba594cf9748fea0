"""Mark nodes as reachable or unreachable based on the age of their latest heartbeat."""

from __future__ import annotations

from loguru import logger

from cloudless.coordinator.agents.heartbeats import HeartbeatTable
from cloudless.coordinator.state.cluster_state_replica import QUORUM_LOST_S, STALE_S, Replica
from cloudless.coordinator.state.group_commit import Committer
from cloudless.coordinator.state.transaction_commit import commit_changes
from cloudless.core import keys
from cloudless.core.cluster.heartbeat_period import node_timeout_s
from cloudless.core.model import NodeStatus
from cloudless.core.orchestration import plan_liveness
from cloudless.core.plan import Change
from cloudless.ports import Clock


class LivenessController:
    """Leader controller that updates a node's status when its reachability changes.

    Timeouts count from the start of the term, and restart after this process has been frozen. Otherwise a coordinator
    that was suspended for a while would declare every node unreachable. A long silence counts across terms, so that
    frequent leader changes cannot hide a failed node. So does a short silence that the loss of one coordinator cannot
    explain. That does not shorten a volume's fence, which counts from the commit of the node's status.
    """

    PERIOD_MIN_S = 0.2
    PERIOD_FRACTION = 0.05
    """Polling period as a fraction of the node timeout. Checking thousands of nodes takes milliseconds."""
    BATCH_FRACTION = 0.4
    """The fraction of the node timeout for which a failed node waits for other nodes that are about to time out."""
    FROZEN_AFTER_S = 1.0
    # An agent that has lost its last coordinator reconnects within its maximum backoff (2 s) plus its connect timeout
    # (1.5 s).
    RECONNECT_GRACE_S = 3.5

    def __init__(
        self, replica: Replica, heartbeats: HeartbeatTable, clock: Clock, timeout_s: float, period_s: float = 1.0
    ) -> None:
        """Initialize the controller with the minimum node timeout and the minimum heartbeat period.

        Large clusters use longer values than `timeout_s` and `period_s`.
        """
        self._replica = replica
        self._heartbeats = heartbeats
        self._clock = clock
        self._timeout_s = timeout_s
        self._period_s = period_s
        self._joined_s: dict[str, float] = {}

    async def run(self, term: int, committer: Committer) -> None:
        started_s = due_s = self._clock.monotonic_s()
        while True:
            now_s = self._clock.monotonic_s()
            is_store_hanging = self._replica.staleness_s > STALE_S  # agents cannot connect in the meantime
            if now_s - due_s > self.FROZEN_AFTER_S or is_store_hanging:
                started_s = now_s
            timeout_s = node_timeout_s(len(self._replica.machine.nodes), self._period_s, self._timeout_s)
            delay_s = max(self.PERIOD_MIN_S, self.PERIOD_FRACTION * timeout_s)
            due_s = now_s + delay_s
            listening_s = max(0.0, now_s - started_s - self.RECONNECT_GRACE_S)
            ages = self._heartbeats.heartbeat_ages_s().items()
            valid_ages = {node: age_s for node, age_s in ages if age_s < max(timeout_s, listening_s)}
            if listening_s < timeout_s:
                valid_ages |= self._find_long_silences(timeout_s) | self._find_observed_silences(timeout_s)
            overdue_s = self._track_new_nodes(now_s, started_s)
            plan = plan_liveness(
                self._replica.machine,
                valid_ages,
                self._clock.wall_ms(),
                term,
                timeout_s,
                listening_s,
                overdue_s,
                self.BATCH_FRACTION * timeout_s,
            )
            if plan.changes:
                for change in plan.changes:
                    _log_status(change)
                await commit_changes(committer, self._replica, plan.changes)  # a slow commit counts as a freeze
            await self._clock.sleep(delay_s)

    def _find_long_silences(self, timeout_s: float) -> dict[str, float]:
        """Return the silences that a freeze of this process cannot explain. A longer freeze resets the quorum's age."""
        connected_s = min(self._replica.quorum_age_s, self._heartbeats.uptime_s())
        limit_s, ages_s = QUORUM_LOST_S + self.RECONNECT_GRACE_S + timeout_s, self._heartbeats.heartbeat_ages_s()
        reachable = (node.id for node in self._replica.machine.nodes.values() if node.reachable)
        silences_s = {node_id: min(connected_s, ages_s.get(node_id, connected_s)) for node_id in reachable}
        return {node_id: silence_s for node_id, silence_s in silences_s.items() if silence_s >= limit_s}

    def _find_observed_silences(self, timeout_s: float) -> dict[str, float]:
        """Return the silences of nodes whose sessions both timed out while this process could reach its peers."""
        connected_s = min(self._replica.quorum_age_s, self._heartbeats.measure_peer_contact_s())
        return {
            node_id: silence_s
            for node_id, silence_s in self._heartbeats.heartbeat_ages_s().items()
            if timeout_s <= silence_s < connected_s and self._heartbeats.had_several_sessions(node_id)
        }

    def _track_new_nodes(self, now_s: float, started_s: float) -> dict[str, float]:
        """Return how many seconds overdue the first heartbeat of each new node is. This also records when each new node
        was first seen.

        A node is new if it has no status yet.
        """
        new_node_ids = [id for id, node in self._replica.machine.nodes.items() if node.status is None]
        self._joined_s = {id: self._joined_s.get(id, now_s) for id in new_node_ids}
        since_s = {id: max(joined_s, started_s) + self.RECONNECT_GRACE_S for id, joined_s in self._joined_s.items()}
        return {id: max(0.0, now_s - due_s) for id, due_s in since_s.items()}


def _log_status(change: Change) -> None:
    for put in change.puts:
        if isinstance(put.record, NodeStatus):
            parsed = keys.parse(put.key)
            node, status = parsed.parts[0] if parsed else put.key, put.record
            logger.info("node {node} is {}: {}", status.reachability.value, status.reason, node=node)
