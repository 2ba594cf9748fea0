"""Determine the next step in replacing a coordinator that is permanently lost.

::

    dead member         replacement      next step
    ──────────────────  ───────────────  ───────────────────────────────────────────────────────────────
    still a member      unavailable      wait, because the dead voter may still come back
    still a member      any other state  remove the dead member, because etcd adds no members while a voter is down
    removed             unavailable      wait for the replacement
    removed             in the queue     add the replacement as a learner
    removed             a learner        wait until the learner has caught up, then promote it
    removed             a voter          done

Only the IDs of the old and the new coordinator are stored. Each step is derived from the current membership, so a new
leader resumes at the same step after a crash. The number of healthy voters never decreases, and they always form a
quorum.
"""

from __future__ import annotations

from enum import Enum

from cloudless.core.cluster.membership.member_status import MembershipObservation, ReplacementView


class JoinProgress(Enum):
    AWAY = "away"
    QUEUED = "queued"
    LEARNER = "learner"
    VOTER = "voter"


class ReplacementStep(Enum):
    AWAIT_NEWCOMER = "await-newcomer"
    REMOVE_DEAD = "remove-dead"
    ADD_LEARNER = "add-learner"
    AWAIT_CATCH_UP = "await-catch-up"
    DONE = "done"


_STEPS: dict[tuple[bool, JoinProgress], ReplacementStep] = {
    (True, JoinProgress.AWAY): ReplacementStep.AWAIT_NEWCOMER,
    (True, JoinProgress.QUEUED): ReplacementStep.REMOVE_DEAD,
    (True, JoinProgress.LEARNER): ReplacementStep.REMOVE_DEAD,
    (True, JoinProgress.VOTER): ReplacementStep.REMOVE_DEAD,
    (False, JoinProgress.AWAY): ReplacementStep.AWAIT_NEWCOMER,
    (False, JoinProgress.QUEUED): ReplacementStep.ADD_LEARNER,
    (False, JoinProgress.LEARNER): ReplacementStep.AWAIT_CATCH_UP,
    (False, JoinProgress.VOTER): ReplacementStep.DONE,
}


def next_step(observed: MembershipObservation, replacement: ReplacementView) -> ReplacementStep:
    """Return the next step of a coordinator replacement."""
    listed = any(member.id == replacement.member_id for member in observed.members)
    return _STEPS[listed, find_join_progress(observed, replacement)]


def find_join_progress(observed: MembershipObservation, replacement: ReplacementView) -> JoinProgress:
    """Return how far a replacement coordinator has progressed in joining the cluster.

    If any coordinator may be the replacement, return the progress of the most advanced candidate.
    """
    voters = [m for m in observed.voters if m.id != replacement.member_id]
    if replacement.new_id:
        is_voter = any(m.name == replacement.new_id for m in voters)
    else:
        is_voter = len(voters) >= replacement.voters
    if is_voter:
        return JoinProgress.VOTER
    candidates = [join for join in observed.joins if join.answers and _may_replace(replacement, join.node_id)]
    if any(m.started and _may_replace(replacement, m.name) for m in observed.learners):
        return JoinProgress.LEARNER
    if any(observed.is_admitted(join) for join in candidates):
        return JoinProgress.LEARNER
    return JoinProgress.QUEUED if candidates else JoinProgress.AWAY


def _may_replace(replacement: ReplacementView, node_id: str) -> bool:
    return replacement.new_id in ("", node_id)
