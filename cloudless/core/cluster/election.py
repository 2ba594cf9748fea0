"""Leader election logic, implemented as a state machine without I/O.

Each coordinator holds one lease and adds one key to the queue under `election/`. The coordinator whose key has the
lowest create revision is the leader, and that revision is the *term*. Neither the lease nor the key guarantees mutual
exclusion: two coordinators can briefly act as leader at the same time. Fencing makes this harmless, because every write
by a leader compares the create revision of its election key.

The coordinators form a queue instead of competing for a single key. When the first key is deleted, the next coordinator
therefore becomes leader without another write.

::

    FOLLOWER ──grant──► FOLLOWER with lease ──campaign──► CANDIDATE ──first in queue──► confirm ──► LEADER
        ▲                                                     ▲                                       │
        └────────────── lease lost or unconfirmed ────────────┴──────── key gone (deposed) ───────────┘

`decide` is level-triggered: it inspects the current state and returns the next step. A lost notification therefore
never skips a step, and repeating a step is harmless.

The following rules prevent failures that are known from other systems:
- Leadership is measured from just *before* the last confirmed renewal was sent. It ends after 2/3 of the lease TTL
  unless a newer renewal is confirmed. The clock must keep running while the machine is suspended.
- A new leader performs a fenced write and waits for its state replica to reach the latest revision before it acts.
- A lost lease is never reused, because the term of its key ended with the lease.
- A coordinator whose host is shutting down leaves the queue while it contains a coordinator that will keep running.
- The only coordinator takes a long lease. No other coordinator could take over, and on an overloaded host, a short
  lease would restart the controllers before they finish anything. It shortens the lease when another one registers.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum

from cloudless.core.state.cluster_view import Candidate

LEASE_SAFETY_FRACTION = 2 / 3
"""The fraction of the lease TTL after which a leader stops acting unless the lease was renewed."""


class ElectionRole(Enum):
    FOLLOWER = "follower"
    CANDIDATE = "candidate"
    LEADER = "leader"
    RESIGNING = "resigning"


@dataclass(frozen=True, slots=True)
class HeldLease:
    """The etcd lease that a coordinator holds.

    `renewed_s` is the monotonic time just before the last successful renewal was sent.
    """

    id: int
    ttl_s: float
    renewed_s: float

    def is_safely_valid(self, now_s: float) -> bool:
        return now_s - self.renewed_s < self.ttl_s * LEASE_SAFETY_FRACTION

    def is_expired(self, now_s: float) -> bool:
        return now_s - self.renewed_s >= self.ttl_s


@dataclass(frozen=True, slots=True, kw_only=True)
class ElectionView:
    """A coordinator's view of its own election state and of the election queue.

    `queue` lists the candidates in order, as of store revision `revision`. `own_key` is the coordinator's election key
    for the current lease. `campaigned_revision` is the revision of its last campaign under this lease, or 0 if it has
    not campaigned. `leading_term` is the term in which it currently acts as leader, or 0 if it is not the leader.
    `has_successor` means that the coordinator's host is shutting down, and that another candidate's host is not.
    `is_lease_too_long` means that it holds the long lease of an only coordinator, although there are others.
    """

    now_s: float
    lease: HeldLease | None
    own_key: str
    queue: tuple[Candidate, ...]
    revision: int
    campaigned_revision: int
    leading_term: int
    stopping: bool = False
    has_successor: bool = False
    is_lease_too_long: bool = False


class ElectionStep(Enum):
    """The next action that a coordinator takes in the election."""

    GRANT_LEASE = "grant-lease"
    SHORTEN_LEASE = "shorten-lease"
    DROP_LEASE = "drop-lease"
    CAMPAIGN = "campaign"
    START_LEADING = "start-leading"
    STOP_LEADING = "stop-leading"
    WITHDRAW = "withdraw"
    RESIGN = "resign"
    WAIT = "wait"


@dataclass(frozen=True, slots=True)
class Decision:
    """The next election step and its parameters.

    `term` is set for START_LEADING. `until_s` is the latest time at which the caller must call `decide` again. `reason`
    is a human-readable explanation.
    """

    step: ElectionStep
    term: int = 0
    until_s: float = float("inf")
    reason: str = ""


def decide(view: ElectionView) -> Decision:
    """Return the next step that a coordinator must take in the election."""
    if view.is_lease_too_long and not view.stopping:
        return Decision(ElectionStep.SHORTEN_LEASE)
    if view.leading_term:
        return _decide_as_leader(view)
    if view.stopping:
        return Decision(ElectionStep.RESIGN, reason="stopping")
    if view.lease is None:
        return Decision(ElectionStep.GRANT_LEASE)
    if view.lease.is_expired(view.now_s):
        return Decision(ElectionStep.DROP_LEASE, reason="the lease expired")
    own_candidate = _find_own_candidate(view)
    if view.has_successor:
        step = ElectionStep.WAIT if own_candidate is None else ElectionStep.WITHDRAW
        return Decision(step, until_s=_lease_end_s(view.lease))
    if own_candidate is None:
        return _decide_when_not_queued(view)
    if view.queue[0] is not own_candidate or not view.lease.is_safely_valid(view.now_s):
        return Decision(ElectionStep.WAIT, until_s=_lease_end_s(view.lease))
    return Decision(ElectionStep.START_LEADING, term=own_candidate.term, reason="first in the queue")


def _decide_as_leader(view: ElectionView) -> Decision:
    own_candidate = _find_own_candidate(view)
    if view.stopping:
        return Decision(ElectionStep.STOP_LEADING, reason="stopping")
    if view.has_successor:
        return Decision(ElectionStep.STOP_LEADING, reason="its host is shutting down")
    if view.lease is None:
        return Decision(ElectionStep.STOP_LEADING, reason="the lease was lost")
    if not view.lease.is_safely_valid(view.now_s):
        return Decision(ElectionStep.STOP_LEADING, reason="the leader's etcd lease could not be renewed in time")
    if own_candidate is None or own_candidate.term != view.leading_term:
        return Decision(ElectionStep.STOP_LEADING, reason="leadership was lost because the leader key was deleted")
    return Decision(ElectionStep.WAIT, until_s=view.lease.renewed_s + view.lease.ttl_s * LEASE_SAFETY_FRACTION)


def _decide_when_not_queued(view: ElectionView) -> Decision:
    if view.revision < view.campaigned_revision:
        assert view.lease is not None
        return Decision(
            ElectionStep.WAIT,
            until_s=_lease_end_s(view.lease),
            reason="waiting for this coordinator's leader candidacy to appear in its copy of the cluster state",
        )
    return Decision(ElectionStep.CAMPAIGN)


def _find_own_candidate(view: ElectionView) -> Candidate | None:
    return next((candidate for candidate in view.queue if candidate.key == view.own_key), None)


def _lease_end_s(lease: HeldLease) -> float:
    return lease.renewed_s + lease.ttl_s


def role_of(view: ElectionView) -> ElectionRole:
    """Return the coordinator's election role as it is displayed to users."""
    if view.stopping:
        return ElectionRole.RESIGNING
    if view.leading_term:
        return ElectionRole.LEADER
    return (
        ElectionRole.CANDIDATE
        if view.lease is not None and _find_own_candidate(view) is not None
        else ElectionRole.FOLLOWER
    )


# --- Deposing a leader that a majority cannot reach ---


@dataclass(frozen=True, slots=True)
class Suspicion:
    """The actions that a coordinator takes based on the state of its link to the leader.

    The coordinator can record a suspicion, withdraw its suspicion, or depose the leader. If all fields are False, no
    action is needed.
    """

    suspect: bool = False
    withdraw: bool = False
    depose: bool = False


def decide_suspicion(
    *,
    own_id: str,
    leader: Candidate | None,
    link_lost: bool,
    linked: frozenset[str],
    suspicions: frozenset[str],
    voters: frozenset[str],
) -> Suspicion:
    """Decide whether this coordinator should report the leader as failed, withdraw its report, or end the leader's
    term. Such a report is called a suspicion.

    `linked` contains the voters to which this coordinator has a working link. `suspicions` contains the voters that
    have recorded a suspicion for the leader's term. `voters` contains all voting coordinators, including the leader.

    Deposing requires a majority of all voters. A wrong decision causes an unnecessary election but never violates
    safety. A coordinator whose remaining links do not form a majority does not suspect the leader. In that case the
    network between the coordinators is failing, and every new leader would be suspected immediately.
    """
    if leader is None or leader.record.coordinator_id == own_id:
        return Suspicion()
    others = ((linked | {own_id}) - {leader.record.coordinator_id}) & voters
    link_lost = link_lost and len(others) > len(voters) // 2
    already_suspects = own_id in suspicions
    if already_suspects and not link_lost:
        return Suspicion(withdraw=True)
    agreeing = (suspicions | {own_id} if link_lost else suspicions) & voters
    majority = len(agreeing) >= len(voters) // 2 + 1
    return Suspicion(
        suspect=link_lost and not already_suspects,
        depose=bool(voters) and majority and (already_suspects or not link_lost),
    )
