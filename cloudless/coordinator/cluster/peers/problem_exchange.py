"""Share each coordinator's own problems in peer heartbeats, so that all coordinators list the same problems."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from cloudless.coordinator.cluster.peers.raft_progress import MEMBERS_MAX
from cloudless.core.cluster.clock_comparison import ClockComparison
from cloudless.core.monitoring.cluster_problem import ERROR, SEVERITIES, ClusterProblem
from cloudless.ports import Clock
from cloudless.rpc.codec import from_message, to_message
from cloudless.rpc.v1 import peer_pb2 as pb
from cloudless.rpc.v1 import problem_pb2

RETENTION_S = 60.0
"""How long the problems of an unresponsive peer remain listed, so that a lost connection does not resolve them."""


class ProblemExchange:
    """`clocks` compares this coordinator's clock with the clocks of its peers."""

    def __init__(self, own_id: str, clock: Clock) -> None:
        self._own_id = own_id
        self._clock = clock
        self._own: list[ClusterProblem] = []
        self._received: dict[str, tuple[float, list[ClusterProblem]]] = {}
        self.clocks = ClockComparison()

    def publish(self, problems: Iterable[ClusterProblem]) -> None:
        """Replace this coordinator's problems. A problem that is already listed keeps its start time."""
        since_ms = {problem.id: problem.since_ms for problem in self.list_problems()}
        now_ms = self._clock.wall_ms()
        self._own = [replace(p, since_ms=p.since_ms or since_ms.get(p.id, now_ms)) for p in problems]

    def list_problems(self) -> tuple[ClusterProblem, ...]:
        """Return the problems of all coordinators. If several report the same ID, the lowest coordinator ID wins."""
        oldest_s = self._clock.monotonic_s() - RETENTION_S
        self._received = {peer_id: report for peer_id, report in self._received.items() if report[0] > oldest_s}
        reports = {peer_id: problems for peer_id, (_, problems) in self._received.items()} | {self._own_id: self._own}
        by_id = {problem.id: problem for peer_id in sorted(reports, reverse=True) for problem in reports[peer_id]}
        return tuple(by_id[problem_id] for problem_id in sorted(by_id))

    def add_to_heartbeat(self, beat: pb.PeerBeat | pb.PeerBeatAck) -> None:
        beat.wall_ms = self._clock.wall_ms()
        beat.problems.extend(to_message(problem, problem_pb2.ClusterProblem) for problem in self._own)

    def handle_heartbeat(self, beat: pb.PeerBeat | pb.PeerBeatAck) -> None:
        now_s = self._clock.monotonic_s()
        self.clocks.record(self._clock.wall_ms(), beat.wall_ms, now_s)
        if beat.coordinator_id in self._received or len(self._received) < MEMBERS_MAX:
            self._received[beat.coordinator_id] = now_s, [_decode(problem) for problem in beat.problems if problem.id]


def _decode(message: problem_pb2.ClusterProblem) -> ClusterProblem:
    """Grouping and notifications rank the known severities, so any other severity counts as an error."""
    problem = from_message(message, ClusterProblem)
    return problem if problem.severity in SEVERITIES else replace(problem, severity=ERROR)
