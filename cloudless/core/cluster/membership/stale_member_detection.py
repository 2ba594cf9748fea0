"""Detect an etcd member that restarts with stale or diverged data.

A member that has lost acknowledged entries must not vote again, because it could help a minority form a majority that
lacks acknowledged writes. The members therefore act as witnesses for each other. Every coordinator persists the Raft
index that each member has reached, including its own. A member whose log ends before that index is replaced instead of
started.

A stale copy cannot be detected if it is newer than the last recorded index, which may be a few seconds old, or about
30 seconds if all coordinators have restarted.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class MemberProgress:
    """The Raft index up to which a member is known to have stored the log.

    `member_id` is hexadecimal.
    """

    member_id: str
    raft_index: int


def find_outdated(member_id: str, last_index: int, witnesses: Iterable[tuple[str, MemberProgress]]) -> str:
    """Return an error message if the member's etcd log is stale, or "" otherwise. The log is stale if a witness has
    recorded a higher log index for the member.

    `witnesses` are pairs of a witness name and the progress that it recorded. Records for a different member on the
    same node are ignored, because etcd itself rejects a removed member.
    """
    reports = [(progress.raft_index, witness) for witness, progress in witnesses if progress.member_id == member_id]
    reached, witness = max(reports, default=(0, ""))
    if reached <= last_index:
        return ""
    return (
        f"the local etcd data is outdated: the Raft log ends at index {last_index}, but this member had already "
        f"reached index {reached} according to {witness}"
    )


def latest_progress(existing: MemberProgress | None, reported: MemberProgress) -> MemberProgress:
    """Return the more recent of two records of an etcd member's Raft log position.

    For the same member, the higher index wins. For different members, the reported record wins.
    """
    if existing is not None and existing.member_id == reported.member_id and existing.raft_index > reported.raft_index:
        return existing
    return reported


def find_divergence(
    own: Mapping[int, int | None], reported: Mapping[str, tuple[int, int]], voters: frozenset[str]
) -> str:
    """Check whether this node's cluster state differs from the state on a majority of the etcd voters. Return an error
    message if it does, or "" otherwise.

    `reported` maps node IDs to a revision and a digest. `own` maps those revisions to this node's digest, or to None if
    the digest is unknown.
    """
    differing = sorted(
        node_id
        for node_id, (revision, digest) in reported.items()
        if node_id in voters and own.get(revision) not in (None, digest)
    )
    if len(differing) <= len(voters) // 2:
        return ""
    return f"this node's state differs from the state on a majority of the voters ({', '.join(differing)})"
