"""Track how long each etcd member has been in its current state. Durations are measured with the leader's monotonic
clock.

`update_history` adds each observation to a `MembershipHistory`. A new leader starts with an empty history, so it acts
only on what it has observed itself. The history is also reset after a gap in the observations (for example, if the
leader was frozen), so that the gap does not make members look dead.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from cloudless.core.cluster.membership.member_status import MembershipObservation, MemberView

OBSERVATION_GAP_MAX_S = 5.0
"""The history is reset if two observations are further apart than this."""


@dataclass(frozen=True, slots=True)
class MemberHistory:
    """The observed history of one etcd member.

    `in_sync_since_s` is None while the member lags by more than the allowed number of entries.
    """

    since_s: float
    alive_s: float
    advanced_s: float
    raft_index: int = 0
    in_sync_since_s: float | None = None


@dataclass(frozen=True, slots=True)
class MembershipHistory:
    """The leader's accumulated observations of all members and join requests.

    `changed_s` is when the set of voters or their health last changed. `joins` holds the time at which each joining
    coordinator last responded.
    """

    observed_s: float
    changed_s: float
    voter_health: tuple[tuple[int, bool], ...] = ()
    members: Mapping[int, MemberHistory] = field(default_factory=dict)
    joins: Mapping[str, float] = field(default_factory=dict)

    def silent_s(self, member_id: int) -> float:
        """Return the seconds since a member was last seen alive, or 0 if it was never observed."""
        member_history = self.members.get(member_id)
        return self.observed_s - member_history.alive_s if member_history else 0.0

    def stable_s(self) -> float:
        return self.observed_s - self.changed_s


def start_history(now_s: float) -> MembershipHistory:
    """Return an empty history of etcd member observations that starts at `now_s`."""
    return MembershipHistory(observed_s=now_s, changed_s=now_s)


def update_history(
    history: MembershipHistory, observed: MembershipObservation, lag_max: int, now_s: float
) -> MembershipHistory:
    """Add an observation of the etcd members to the history, and return the new history.

    A learner is in sync if it is within `lag_max` Raft entries of the leader.
    """
    if now_s - history.observed_s > OBSERVATION_GAP_MAX_S:
        history = start_history(now_s)
    picture = tuple((member.id, member.healthy) for member in observed.voters)
    return MembershipHistory(
        observed_s=now_s,
        changed_s=history.changed_s if picture == history.voter_health else now_s,
        voter_health=picture,
        members={
            m.id: _update_member(history.members.get(m.id), m, observed, lag_max, now_s) for m in observed.members
        },
        joins={
            join.node_id: now_s if join.answers else history.joins.get(join.node_id, now_s) for join in observed.joins
        },
    )


def _update_member(
    member_history: MemberHistory | None,
    member: MemberView,
    observed: MembershipObservation,
    lag_max: int,
    now_s: float,
) -> MemberHistory:
    member_history = member_history or MemberHistory(since_s=now_s, alive_s=now_s, advanced_s=now_s)
    in_sync = member.raft_index > 0 and observed.raft_index - member.raft_index <= lag_max
    return replace(
        member_history,
        alive_s=now_s if member.alive else member_history.alive_s,
        advanced_s=now_s if in_sync or member.raft_index > member_history.raft_index else member_history.advanced_s,
        raft_index=max(member.raft_index, member_history.raft_index),
        in_sync_since_s=(now_s if member_history.in_sync_since_s is None else member_history.in_sync_since_s)
        if in_sync
        else None,
    )
