"""Compute the heartbeat period and the node timeout from the size of the cluster.

If all agents connect to one coordinator because the others are down, that coordinator receives at most
`HEARTBEATS_PER_S_MAX` heartbeats per second. In larger clusters, the period therefore grows with the number of nodes.
The node timeout grows with it and is always at least three periods. All coordinators read the number of nodes from the
cluster state, so they compute the same values.
"""

from __future__ import annotations

HEARTBEATS_PER_S_MAX = 1000 / 3
"""The maximum number of heartbeats per second that one coordinator has to handle.

Each heartbeat takes about half a millisecond of CPU time, including TLS, the response and notifying the other
coordinators. With this limit, 1,000 nodes send a heartbeat every 3 s, and an unresponsive node is detected after 9 s.
Almost all of the time is spent in gRPC and in waking threads, so sending fewer heartbeats helps, but optimizing the
handler does not.
"""
TIMEOUT_PERIODS = 3
SHORT_PERIOD_S = 1.0
"""A period up to this length indicates a small cluster, in which heartbeats are cheap."""
SESSIONS_PER_AGENT = 2
"""The number of sessions that an agent alternates between when it sends heartbeats.

If one session is lost, or its coordinator is cut off from the others, the other session still delivers a heartbeat
before the node times out.
"""


def heartbeat_period_s(nodes: int, minimum_s: float) -> float:
    """Return the interval between an agent's heartbeats, in seconds.

    The result is `minimum_s` unless the cluster is large.
    """
    return max(minimum_s, nodes / HEARTBEATS_PER_S_MAX)


def periods_between_heartbeats(period_s: float, *, primary: bool) -> int:
    """Return the interval between heartbeats on one of an agent's sessions, as a multiple of the heartbeat period. Each
    agent has two sessions.

    Normally, each session carries every second heartbeat. In small clusters, the primary session carries every
    heartbeat, so that its loss is detected sooner. Both agents and coordinators use this function, so it must depend
    only on values that are available to both.
    """
    return 1 if primary and period_s <= SHORT_PERIOD_S else SESSIONS_PER_AGENT


def node_timeout_s(nodes: int, period_min_s: float, timeout_min_s: float) -> float:
    """Return the seconds without a heartbeat after which a node is considered unreachable."""
    return max(timeout_min_s, TIMEOUT_PERIODS * heartbeat_period_s(nodes, period_min_s))
