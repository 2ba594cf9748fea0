"""Track the time of each node's latest heartbeat across all coordinators.

`sessions` receives a heartbeat, acknowledges it and calls `record_heartbeat`. `peers.heartbeat_connections` forwards it
to the other coordinators. Every coordinator therefore has this table for all nodes, and a new leader can immediately
see which nodes are alive. On the leader, `controllers.node_liveness` compares the table with the node timeout.

The table exists only in memory. Changes of a node's status are stored, but heartbeats never are.
"""

from __future__ import annotations

from collections.abc import Mapping

from cloudless.ports import Clock

NODES_MAX = 50_000
"""Maximum size of the table, in case callers send arbitrary node IDs."""
PEERS_MAX = 64
PEER_GAP_MAX_S = 1.5
"""After a longer time without a message from any peer, this coordinator may have been frozen or disconnected."""
SESSION_GAP_MAX_S = 2.5
"""In a small cluster, each of an agent's sessions carries a heartbeat at least this often."""


class HeartbeatTable:
    """Maps each node ID to the monotonic time of the node's latest heartbeat."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._last_seen_s: dict[str, float] = {}
        self._local_heartbeats: dict[str, float] = {}
        self._sent_until_s: dict[str, float] = {}
        self._since_s = clock.monotonic_s()
        self._last_seen_by_s: dict[str, dict[str, float]] = {}
        """For each node, the latest heartbeat that each coordinator has received. This coordinator's key is ""."""
        self._peer_contact_at_s = float("-inf")
        self._peer_contact_since_s = self._since_s

    def record_heartbeat(self, node_id: str, *, age_s: float = 0.0, own: bool, peer_id: str = "") -> None:
        """Record a heartbeat that was received `age_s` seconds ago.

        If `own` is true, this coordinator received the heartbeat directly and forwards it to the other coordinators.
        """
        at_s = self._clock.monotonic_s() - max(0.0, age_s)
        if node_id not in self._last_seen_s and len(self._last_seen_s) >= NODES_MAX:
            return
        self._last_seen_by_s.setdefault(node_id, {})[peer_id] = at_s
        if at_s > self._last_seen_s.get(node_id, float("-inf")):
            self._last_seen_s[node_id] = at_s
            if own:
                self._local_heartbeats.pop(node_id, None)  # reinsert at the end to keep chronological order
                self._local_heartbeats[node_id] = at_s

    def record_peer_contact(self) -> None:
        if not self.measure_peer_contact_s():
            self._peer_contact_since_s = self._clock.monotonic_s()
        self._peer_contact_at_s = self._clock.monotonic_s()

    def measure_peer_contact_s(self) -> float:
        """Return for how long messages from other coordinators have been arriving without interruption."""
        now_s = self._clock.monotonic_s()
        return 0.0 if now_s - self._peer_contact_at_s > PEER_GAP_MAX_S else now_s - self._peer_contact_since_s

    def had_several_sessions(self, node_id: str) -> bool:
        """Return whether a node's last heartbeats have reached more than one coordinator."""
        times_s = sorted(self._last_seen_by_s.get(node_id, {}).values())
        return len(times_s) > 1 and times_s[-1] - times_s[-2] <= SESSION_GAP_MAX_S

    def heartbeat_ages_s(self) -> Mapping[str, float]:
        """Return the seconds since the latest heartbeat of each known node."""
        now_s = self._clock.monotonic_s()
        return {node_id: now_s - at_s for node_id, at_s in self._last_seen_s.items()}

    def find_heartbeat_age_s(self, node_id: str) -> float | None:
        at_s = self._last_seen_s.get(node_id)
        return None if at_s is None else self._clock.monotonic_s() - at_s

    def uptime_s(self) -> float:
        """Return how long this coordinator has been recording heartbeats, in seconds."""
        return self._clock.monotonic_s() - self._since_s

    def take_unsent(self, peer_id: str, within_s: float) -> Mapping[str, float]:
        """Collect the node heartbeats that have not been forwarded to another coordinator yet. Return the age of each
        heartbeat in seconds. Only heartbeats that were received directly from agents are forwarded.

        Heartbeats older than `within_s` are omitted. Each heartbeat is returned only once per peer; otherwise every
        message on every link would list thousands of nodes. If a link fails and loses an update, each node's next
        heartbeat replaces it.
        """
        now_s = self._clock.monotonic_s()
        since_s = max(self._sent_until_s.get(peer_id, float("-inf")), now_s - within_s)
        ages: dict[str, float] = {}
        newest_s = since_s
        for node_id in reversed(self._local_heartbeats):  # newest first
            at_s = self._local_heartbeats[node_id]
            if at_s <= since_s:
                break
            ages[node_id] = now_s - at_s
            newest_s = max(newest_s, at_s)
        if peer_id in self._sent_until_s or len(self._sent_until_s) < PEERS_MAX:
            self._sent_until_s[peer_id] = newest_s
        return ages

    def forget(self, node_id: str) -> None:
        self._last_seen_s.pop(node_id, None)
        self._last_seen_by_s.pop(node_id, None)
        self._local_heartbeats.pop(node_id, None)
