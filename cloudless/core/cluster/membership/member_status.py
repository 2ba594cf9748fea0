"""Data types for the leader's view of the etcd membership. They describe members, join requests and pending
replacements.

The runtime collects these values and the planner evaluates them. A member is *healthy* if its coordinator responds to
the leader and its etcd process works. A member is *alive* if there is any sign of life, including its coordinator's
lease in the store. A member is therefore not considered dead just because the leader cannot reach it.

`cluster members` and `autopilot get` summarize the health of a member in one word::

    voters     healthy      The coordinator responds and its etcd member works.
               ailing       The coordinator reports that its etcd member does not work.
               silent       The coordinator does not respond to the queried coordinator, but still holds its lease.
               dead         The coordinator does not respond and has no lease.
    learners   catching-up  The learner lags by more than the allowed number of entries.
               standby      The learner can be promoted when another voter is needed.
               silent       The coordinator does not respond.
    both       starting     The member has been added but has not started yet.
"""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class MemberView:
    """The observed state of one etcd member.

    `name` is the coordinator ID, which is empty until the member has started. `linked` means that the coordinator
    responds to this node. `registered` means that the coordinator holds a lease in the store. `health_problem` is the
    problem that the coordinator reports for its etcd member. `raft_index` is the end of the member's log, or 0 if it is
    unknown.
    """

    id: int
    name: str
    peer_urls: tuple[str, ...]
    learner: bool
    started: bool
    linked: bool = False
    registered: bool = False
    health_problem: str = ""
    raft_index: int = 0

    @property
    def healthy(self) -> bool:
        return self.started and self.linked and not self.health_problem

    @property
    def alive(self) -> bool:
        return self.registered or (self.linked and not self.health_problem)

    @property
    def label(self) -> str:
        """The coordinator ID, or the etcd member ID if the member has no name yet."""
        return self.name or f"{self.id:x}"


@dataclass(frozen=True, slots=True)
class JoinView:
    """A coordinator that has requested to join the cluster.

    `answers` means that the coordinator responds at `api_address` and is still waiting. `member_id` is the etcd member
    whose data it has, or 0 if it has no data. This distinguishes a coordinator that is about to become a voter, but has
    no peer links yet, from a coordinator that lost its data.
    """

    node_id: str
    raft_address: str
    asked_revision: int
    answers: bool = True
    api_address: str = ""
    member_id: int = 0


@dataclass(frozen=True, slots=True)
class ReplacementView:
    """A voter that an operator has marked for replacement.

    If `new_id` is "", any new coordinator may replace it. `voters` is the number of voters including this one.
    """

    node_id: str
    member_id: int
    new_id: str = ""
    voters: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class MembershipObservation:
    """A snapshot of the etcd members, join requests and pending replacements.

    `raft_index` is the leader's own index. `resting` lists the members that recently failed to take over as etcd
    leader.
    """

    members: tuple[MemberView, ...]
    own_member_id: int = 0
    raft_leader_id: int = 0
    raft_index: int = 0
    joins: tuple[JoinView, ...] = ()
    replacements: tuple[ReplacementView, ...] = ()
    resting: frozenset[int] = frozenset()

    @property
    def voters(self) -> tuple[MemberView, ...]:
        return tuple(sorted((m for m in self.members if not m.learner), key=lambda m: m.id))

    @property
    def learners(self) -> tuple[MemberView, ...]:
        return tuple(sorted((m for m in self.members if m.learner), key=lambda m: m.id))

    def find_conflicting_member(self, join: JoinView) -> MemberView | None:
        """Return the etcd member that conflicts with a joining coordinator, if there is one. A member conflicts if it
        has the same ID or Raft address.
        """
        named = next((m for m in self.members if m.name == join.node_id), None)
        return named or next((m for m in self.members if _has_same_address(m, join)), None)

    def is_admitted(self, join: JoinView) -> bool:
        """Return whether a joining coordinator is already a member, or has been added as a learner."""
        return any(
            m.id == join.member_id or (m.learner and _has_same_address(m, join) and m.name in ("", join.node_id))
            for m in self.members
        )


def _has_same_address(member: MemberView, join: JoinView) -> bool:
    return any(url.partition("://")[2] == join.raft_address for url in member.peer_urls)


def describe_health(member: MemberView, lag: int | None, lag_max: int) -> str:
    """Return the one-word health status of a member.

    `lag` is the member's lag in Raft entries, or None if it is unknown.
    """
    if not member.started:
        return "starting"
    if member.learner:
        if not member.linked:
            return "silent"
        return "standby" if lag is not None and lag <= lag_max else "catching-up"
    if member.health_problem and (member.linked or member.registered):
        return "ailing"
    if member.linked:
        return "healthy"
    return "silent" if member.registered else "dead"
