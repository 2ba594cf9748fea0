"""Track the Raft progress of each coordinator's etcd member, as exchanged in peer heartbeats.

`membership.raft_progress_log` persists and compares these values.
"""

from __future__ import annotations

from collections.abc import Mapping

from cloudless.core.cluster.membership.stale_member_detection import MemberProgress, latest_progress
from cloudless.rpc.v1 import peer_pb2 as pb

DIGEST_BYTES = 16
MEMBERS_MAX = 16
"""Maximum size of the table, in case callers send arbitrary IDs. A cluster has at most seven voters."""


class ProgressTable:
    """The latest progress of the local etcd member and the progress that each peer has reported."""

    def __init__(self, reached: Mapping[str, MemberProgress] | None = None) -> None:
        self.own: MemberProgress | None = None
        self.reached: dict[str, MemberProgress] = dict(reached or {})
        self.own_state = (0, 0)
        self.states: dict[str, tuple[int, int]] = {}

    def build_report(self) -> pb.MemberProgress | None:
        """Return the local member's progress for a peer heartbeat, or None if it is not available yet."""
        if self.own is None:
            return None
        revision, digest = self.own_state
        return pb.MemberProgress(
            member_id=int(self.own.member_id, 16),
            raft_index=self.own.raft_index,
            revision=revision,
            digest=digest.to_bytes(DIGEST_BYTES, "big"),
        )

    def record(self, node_id: str, reported: pb.MemberProgress) -> None:
        """Record the progress that a peer has reported for its etcd member."""
        if reported.member_id and (node_id in self.reached or len(self.reached) < MEMBERS_MAX):
            self.reached[node_id] = latest_progress(
                self.reached.get(node_id), MemberProgress(f"{reported.member_id:x}", reported.raft_index)
            )
            if reported.revision:
                self.states[node_id] = reported.revision, int.from_bytes(reported.digest, "big")
