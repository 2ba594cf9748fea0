"""Plan the autopilot's next change to the etcd membership.

`plan_membership` evaluates the members, the join requests, the pending replacements and their history. It returns at
most one step, and a reason for each action that is postponed. The rules apply in this order:

1. Move the etcd leadership away from the coordinator leader's host, so that one host failure does not cause two
   elections. This needs at least three voters, because with two voters the failure of either host loses the quorum.
2. Delete requests that have been fulfilled, or whose coordinator no longer responds.
3. Promote a learner that has been in sync for a while, if that makes the number of voters odd or another waiting
   coordinator will make it odd. Drop a stalled learner if others are waiting. Never exceed the voter limit.
4. Remove a dead voter if a replacement is available, or if the removal increases the fault tolerance. Always keep a
   quorum of healthy voters, and do not go below `min_quorum` without a replacement.
5. Add the first coordinator in the queue as a learner, one at a time. A coordinator that returns without its data
   replaces its own old member.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from enum import Enum

from cloudless.core.cluster.membership.member_history import MembershipHistory
from cloudless.core.cluster.membership.member_status import JoinView, MembershipObservation, MemberView
from cloudless.core.cluster.membership.quorum import check_removal, fault_tolerance
from cloudless.core.cluster.membership.replacement import JoinProgress, ReplacementStep, find_join_progress, next_step
from cloudless.core.model import AutopilotRecord, AutopilotWait
from cloudless.core.reason_codes import ReasonCode

UNSTARTED_LEARNER_MAX_S = 60.0
JOIN_SILENT_MAX_S = 60.0


class MembershipStep(Enum):
    WAIT = "wait"
    MOVE_LEADER = "move-leader"
    FORGET_JOIN = "forget-join"
    FORGET_REPLACEMENT = "forget-replacement"
    PROMOTE = "promote"
    DROP_LEARNER = "drop-learner"
    REMOVE = "remove"
    ADD_LEARNER = "add-learner"


@dataclass(frozen=True, slots=True)
class MembershipDecision:
    """The autopilot's next step.

    `member_id` and `node_id` identify the affected etcd member and coordinator. `reason` explains the step to the user.
    `waits` lists the postponed actions with their reasons.
    """

    step: MembershipStep
    member_id: int = 0
    node_id: str = ""
    reason: str = ""
    waits: tuple[AutopilotWait, ...] = ()
    reason_code: str = ""


@dataclass(frozen=True, slots=True)
class _PlanInputs:
    """The inputs that all planning rules share."""

    observed: MembershipObservation
    settings: AutopilotRecord
    history: MembershipHistory

    @property
    def queue(self) -> list[JoinView]:
        """The reachable coordinators that are waiting to join the etcd cluster. They are listed in the order in which
        they will be added.

        Coordinators with a reserved place come first: those that return without their data, and those that are named as
        a replacement. The others follow in the order of their requests.
        """
        awaited = {replacement.new_id for replacement in self.observed.replacements}
        waiting = [join for join in self.observed.joins if join.answers and not self.observed.is_admitted(join)]

        def order(join: JoinView) -> tuple[bool, int, str]:
            has_place = join.node_id in awaited or self.observed.find_conflicting_member(join) is not None
            return not has_place, join.asked_revision, join.node_id

        return sorted(waiting, key=order)

    @property
    def newcomers(self) -> list[JoinView]:
        """The joining coordinators that do not replace an existing etcd member. Each of them would increase the number
        of voters.
        """
        return [join for join in self.queue if self.observed.find_conflicting_member(join) is None]

    def in_sync_s(self, member: MemberView) -> float | None:
        past = self.history.members.get(member.id)
        return None if past is None or past.in_sync_since_s is None else self.history.observed_s - past.in_sync_since_s

    def is_ready(self, member: MemberView) -> bool:
        in_sync_s = self.in_sync_s(member)
        return member.started and in_sync_s is not None and in_sync_s >= self.settings.catch_up_stable_s


_Rule = Callable[[_PlanInputs], list[MembershipDecision]]


def plan_membership(
    observed: MembershipObservation, settings: AutopilotRecord, history: MembershipHistory
) -> MembershipDecision:
    """Return the next change to the etcd membership, and the reasons why other changes are postponed.

    `history` must already include `observed`.
    """
    case = _PlanInputs(observed, settings, history)
    decisions = [decision for rule in _RULES for decision in rule(case)]
    waits = tuple(AutopilotWait(d.node_id, d.reason, d.reason_code) for d in decisions if d.step is MembershipStep.WAIT)
    step = next((d for d in decisions if d.step is not MembershipStep.WAIT), MembershipDecision(MembershipStep.WAIT))
    return MembershipDecision(step.step, step.member_id, step.node_id, step.reason, waits)


def _wait(subject: str, reason: str, reason_code: str = "") -> MembershipDecision:
    return MembershipDecision(MembershipStep.WAIT, node_id=subject, reason=reason, reason_code=reason_code)


# --- 1. etcd's leader ---


def _move_leader(case: _PlanInputs) -> list[MembershipDecision]:
    observed = case.observed
    if not observed.own_member_id or observed.raft_leader_id != observed.own_member_id or len(observed.voters) < 3:
        return []
    others = [m for m in observed.voters if m.id != observed.own_member_id and m.started and m.linked]
    target = next((m for m in others if m.id not in observed.resting), None)
    if target is None:
        return []
    reason = (
        f"transfer etcd leadership to member {target.name}, so that the etcd leader and the coordinator leader run "
        "on different hosts"
    )
    return [MembershipDecision(MembershipStep.MOVE_LEADER, target.id, target.name, reason)]


# --- 2. finished requests ---


def _delete_finished_requests(case: _PlanInputs) -> list[MembershipDecision]:
    observed, decisions = case.observed, []
    voting = {member.name for member in observed.voters if member.alive}
    voting_ids = {member.id for member in observed.voters}
    for join in observed.joins:
        silent_s = case.history.observed_s - case.history.joins.get(join.node_id, case.history.observed_s)
        if join.node_id in voting or join.member_id in voting_ids:
            decisions.append(_delete_join(join, "the coordinator is now a voter"))
        elif silent_s > JOIN_SILENT_MAX_S and not observed.is_admitted(join):
            decisions.append(
                _delete_join(join, f"the coordinator has not responded at {join.api_address} for {silent_s:.0f} s")
            )
        elif not join.answers and not observed.is_admitted(join):
            decisions.append(
                _wait(join.node_id, f"the coordinator requested to join but does not respond at {join.api_address}")
            )
    for replacement in observed.replacements:
        if next_step(observed, replacement) is ReplacementStep.DONE:
            step, reason = MembershipStep.FORGET_REPLACEMENT, f"{replacement.node_id} has been replaced"
            decisions.append(MembershipDecision(step, replacement.member_id, replacement.node_id, reason))
        elif next_step(observed, replacement) is ReplacementStep.AWAIT_NEWCOMER:
            successor = replacement.new_id or "a new coordinator"
            decisions.append(
                _wait(
                    replacement.node_id,
                    f"this coordinator is marked for replacement; waiting for a join request from {successor}",
                )
            )
    return decisions


def _delete_join(join: JoinView, reason: str) -> MembershipDecision:
    return MembershipDecision(MembershipStep.FORGET_JOIN, node_id=join.node_id, reason=reason)


# --- 3. learners ---


def _plan_learners(case: _PlanInputs) -> list[MembershipDecision]:
    return [_plan_learner(case, learner) for learner in case.observed.learners]


def _plan_learner(case: _PlanInputs, learner: MemberView) -> MembershipDecision:
    subject, history = _coordinator_id(case, learner), case.history.members.get(learner.id)
    age_s = case.history.observed_s - history.since_s if history else 0.0
    stuck_s = case.history.observed_s - history.advanced_s if history else 0.0
    if not learner.started:
        if age_s > min(UNSTARTED_LEARNER_MAX_S, case.settings.learner_stall_s):
            return MembershipDecision(
                MembershipStep.DROP_LEARNER, learner.id, subject, "the etcd learner was added but never started"
            )
        return _wait(subject, "the coordinator was added as an etcd learner but has not started yet")
    if case.is_ready(learner):
        blocker = _find_promotion_blocker(case)
        if blocker:
            return _wait(subject, f"the etcd learner has caught up but cannot be promoted yet: {blocker}")
        return MembershipDecision(MembershipStep.PROMOTE, learner.id, subject, "the learner has caught up")
    if stuck_s > case.settings.learner_stall_s:
        if case.queue:
            reason = (
                f"the etcd learner has made no progress for {case.settings.learner_stall_s:g} s, and other "
                "coordinators are waiting to join"
            )
            return MembershipDecision(MembershipStep.DROP_LEARNER, learner.id, subject, reason)
        return _wait(
            subject, "the etcd learner has stalled and will be removed when another coordinator requests to join"
        )
    if not learner.raft_index:
        return _wait(subject, "the etcd learner has not reported its replication progress")
    if case.in_sync_s(learner) is None:
        return _wait(subject, "the etcd learner is still catching up with the leader")
    return _wait(subject, "the etcd learner has caught up and will be promoted if it stays in sync")


def _find_promotion_blocker(case: _PlanInputs) -> str:
    """Return the reason why no learner should be promoted now, or "" if promotion is allowed."""
    voters, settings = len(case.observed.voters), case.settings
    if voters >= settings.voters_max:
        return f"the cluster already has {voters} voters, which is the limit"
    if settings.even_voters or (voters + 1) % 2 == 1:
        return ""
    if not case.newcomers or voters + 2 > settings.voters_max:
        return (
            f"the promotion is delayed until another coordinator requests to join, because going from {voters} to "
            f"{voters + 1} voters would not improve fault tolerance"
        )
    unhealthy = [member.label for member in case.observed.voters if not member.healthy]
    return f"the unhealthy voter {', '.join(unhealthy)} must recover or be removed first" if unhealthy else ""


def _coordinator_id(case: _PlanInputs, learner: MemberView) -> str:
    """Return the ID of the coordinator that runs an etcd learner.

    If the learner has no name yet, use its join request.
    """
    owner = next(
        (join.node_id for join in case.observed.joins if case.observed.find_conflicting_member(join) == learner), ""
    )
    return learner.name or owner or learner.label


# --- 4. dead voters ---


def _remove_dead(case: _PlanInputs) -> list[MembershipDecision]:
    replacements = {replacement.member_id: replacement for replacement in case.observed.replacements}
    decisions = []
    for voter in case.observed.voters:
        if voter.id == case.observed.own_member_id:
            continue
        replacement = replacements.get(voter.id)
        if replacement is not None:
            is_available = find_join_progress(case.observed, replacement) is not JoinProgress.AWAY
            blocker = "the member is responding again" if voter.alive else ("" if is_available else None)
            reason = (
                "the etcd member is marked for replacement, and its replacement "
                f"({replacement.new_id or 'a new coordinator'}) is available"
            )
        elif not voter.alive:
            blocker = _find_removal_blocker(case, voter)
            reason = f"the etcd member has been dead for more than {case.settings.dead_after_s:g} s"
        else:
            continue
        blocker = blocker if blocker != "" else check_removal(case.observed.members, voter.id)
        if blocker:
            subject = "the member" if voter.alive else "the member is down, but"
            code = ReasonCode.MEMBER_REMOVAL_BLOCKED
            decisions.append(_wait(voter.label, f"{subject} is not removed: {blocker}", code))
        elif blocker is not None:
            decisions.append(MembershipDecision(MembershipStep.REMOVE, voter.id, voter.label, reason))
    return decisions


def _find_removal_blocker(case: _PlanInputs, voter: MemberView) -> str:
    """Return the reason why a dead voter cannot be removed automatically, or "" if it can."""
    settings, voters = case.settings, case.observed.voters
    if not settings.cleanup_dead_voters:
        return "automatic cleanup of dead voters is disabled"
    if case.history.silent_s(voter.id) < settings.dead_after_s:
        return f"autopilot waits {settings.dead_after_s:g} s for it to return"
    if case.history.stable_s() < settings.stabilization_s:
        return f"the set of voters changed less than {settings.stabilization_s:g} s ago"
    replaced = any(case.is_ready(learner) for learner in case.observed.learners) or (
        bool(case.newcomers) and not case.observed.learners
    )
    # A replacement restores the voter count. The dead voter must go first, because etcd adds no members while a voter
    # is down.
    if not replaced and len(voters) - 1 < settings.min_quorum:
        return (
            f"removing the etcd member would leave {len(voters) - 1} voters, but at least {settings.min_quorum} "
            "voters are required and no other coordinator is waiting to join"
        )
    healthy, dead = sum(m.healthy for m in voters), sum(not m.alive for m in voters)
    if replaced or fault_tolerance(healthy, len(voters) - dead) > fault_tolerance(healthy, len(voters)):
        return ""
    return "the etcd member may still recover, and removing it would not improve fault tolerance"


# --- 5. the queue ---


def _admit(case: _PlanInputs) -> list[MembershipDecision]:
    queue = case.queue
    if not queue:
        return []
    first, *rest = queue
    decisions = [_admit_first(case, first)]
    for position, join in enumerate(rest, start=2):
        decisions.append(
            _wait(
                join.node_id,
                f"the coordinator is at position {position} in the join queue, behind coordinator {first.node_id}",
            )
        )
    return decisions


def _admit_first(case: _PlanInputs, join: JoinView) -> MembershipDecision:
    existing = case.observed.find_conflicting_member(join)
    if existing is not None:
        if existing.linked or existing.registered:
            return _wait(
                join.node_id,
                f"the coordinator cannot join because etcd member {existing.label} has the same ID or address and is "
                "still alive",
            )
        blocker = check_removal(case.observed.members, existing.id)
        if blocker:
            return _wait(
                join.node_id, f"the coordinator cannot join because its old etcd member cannot be removed: {blocker}"
            )
        return MembershipDecision(
            MembershipStep.REMOVE,
            existing.id,
            existing.label,
            f"coordinator {join.node_id} has restarted without its etcd data",
        )
    if case.observed.learners:
        learner = case.observed.learners[0]
        reason = (
            f"the coordinator must wait until learner {_coordinator_id(case, learner)} is promoted or removed, "
            "because only one learner is allowed at a time"
        )
        return _wait(join.node_id, reason)
    return MembershipDecision(
        MembershipStep.ADD_LEARNER, node_id=join.node_id, reason="the coordinator requested to join"
    )


_RULES: tuple[_Rule, ...] = (_move_leader, _delete_finished_requests, _plan_learners, _remove_dead, _admit)
