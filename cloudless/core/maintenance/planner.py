"""The next step in keeping the store small: compact, defragment one member, or clear the space alarm.

    why                                            then
    ─────────────────────────────────────────────  ────────────────────────────────────────────────────────────
    alarm NOSPACE, and deleted workloads remain    remove them and their tasks: all else of it needs puts
    a member that is not well                      wait: nothing here is worth a second member that pauses;
                                                   in a full store, go on without those that are silent
    ordered, alarm NOSPACE, or much is in use      compact the history, once
    a file with enough free pages                  defragment: followers first, one at a time
    the raft leader's file                         hand raft leadership over first, then as any follower
    the file of the coordinator that decides       last, for it may have to stop leading for that
    alarm NOSPACE and all files are small again    disarm it; never before, for etcd would raise it again

etcd's own periodic compaction goes on beneath this: it needs nobody. What is added is compaction before its time, when
a burst of writes fills the store faster than that, and defragmentation, which etcd never does by itself.

A member that is defragmented applies nothing meanwhile, and a raft leader's pause is everybody's. It pays only when a
good part of the file is free, and is not repeated before a rest: pages become free and are used again all the time.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from enum import Enum

from cloudless.core.amounts import size
from cloudless.core.maintenance.free_space import TOO_MUCH_IN_USE

COMPACT_AT = 0.6
"""Share of the quota in use from which history is given up before its time."""
DEFRAGMENT_MIN_BYTES = 64 << 20
DEFRAGMENT_FREE = 0.5
DEFRAGMENT_REST_S = 3_600.0
PRESSED_AT = 0.7
PRESSED_FREE = 0.2
PRESSED_REST_S = 600.0
URGENT_AT = 0.9
"""Share of the quota, by the file's size, from which a lease may raise the alarm any time."""
URGENT_FREE = 0.05
URGENT_REST_S = 60.0
WORTH_BYTES = 256 << 10
"""Below that a file has nothing to give back, whoever asks."""
DISARM_BELOW = 0.9
COMPACT_REST_S = 60.0
ALARM_REST_S = 5.0
"""Rest between two compactions, and between two defragmentations of a member, while the alarm NOSPACE is up."""


class MaintenanceStep(Enum):
    REST = "rest"
    WAIT = "wait"
    REMOVE = "remove"
    COMPACT = "compact"
    MOVE_LEADER = "move-leader"
    DEFRAGMENT = "defragment"
    DISARM = "disarm"


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberSpace:
    """One member and its file. `unhealthy` is why it is not well, "" if it is; `silent`: because it does not answer.

    `safe`: its etcd may be defragmented without being asked; `rested_s`: since it was last defragmented.
    """

    member_id: int
    name: str
    size_bytes: int
    in_use_bytes: int
    quota_bytes: int
    raft_leader: bool = False
    learner: bool = False
    unhealthy: str = ""
    silent: bool = False
    safe: bool = True
    rested_s: float = float("inf")

    @property
    def free_bytes(self) -> int:
        return max(0, self.size_bytes - self.in_use_bytes)


@dataclass(frozen=True, slots=True, kw_only=True)
class Since:
    """What led here: whether a person ordered it, and how long ago the last compaction was.

    `written`: the store has changed since. `deleted`: how many workloads and tasks are deleted and still have records.
    """

    ordered: bool = False
    compacted_s: float = float("inf")
    written: bool = True
    deleted: int = 0


@dataclass(frozen=True, slots=True)
class MaintenanceDecision:
    """One step. `member_id`: whom it is about; of MOVE_LEADER, who is to lead. `reason`: why, or what is missing."""

    step: MaintenanceStep
    member_id: int = 0
    reason: str = ""


def plan_maintenance(
    members: Sequence[MemberSpace], since: Since, *, nospace: bool = False, own_member_id: int = 0
) -> MaintenanceDecision:
    """Return the one next step. `own_member_id`: the member that should not lead etcd if another can."""
    if nospace and since.deleted:
        return MaintenanceDecision(MaintenanceStep.REMOVE, reason=f"{since.deleted} records of deleted workloads")
    if nospace:
        members = _without_silent(members)
    pressed = nospace or since.ordered or any(_in_use(member) >= COMPACT_AT for member in members)
    members = _with_true_use(members, since)
    due = [member for member in members if _pays(member, since.ordered, nospace)]
    if not pressed and not due:
        return MaintenanceDecision(MaintenanceStep.REST)
    unhealthy = [member for member in members if member.unhealthy]
    if unhealthy:
        return MaintenanceDecision(
            MaintenanceStep.WAIT, unhealthy[0].member_id, f"{unhealthy[0].name} {unhealthy[0].unhealthy}"
        )
    if pressed and _may_compact(since, nospace):
        return MaintenanceDecision(MaintenanceStep.COMPACT, reason=_why(members, since, nospace))
    if due:
        return _next_to_defragment(due, members, own_member_id)
    if nospace:
        return _judge_alarm(members)
    return MaintenanceDecision(MaintenanceStep.REST)


def _without_silent(members: Sequence[MemberSpace]) -> Sequence[MemberSpace]:
    """Return the members that answer, if they are a majority; else all.

    A full store cannot wait for a dead member: it takes no writes that a pause could delay. If that member comes back
    with a full file, it raises the alarm again and is defragmented then.
    """
    answering = [member for member in members if not member.silent]
    return answering if len(answering) > len(members) // 2 else members


def _with_true_use(members: Sequence[MemberSpace], since: Since) -> Sequence[MemberSpace]:
    """Return the members; one that seems full, with no more in use than the others need for the same data.

    etcd counts what a compaction has freed only at a later write, and a full store gets none. The count is right at the
    member that was asked to compact, and at one that was defragmented since.
    """
    counts = [member.in_use_bytes for member in members if not member.unhealthy and not member.learner]
    return [
        replace(member, in_use_bytes=min([member.in_use_bytes, *counts]))
        if _in_use(member) >= URGENT_AT and member.rested_s >= since.compacted_s
        else member
        for member in members
    ]


def _may_compact(since: Since, nospace: bool) -> bool:
    """Whether history may be given up again: what was deleted a moment ago is history, too."""
    if nospace and since.written:
        return since.compacted_s > ALARM_REST_S
    return since.compacted_s > COMPACT_REST_S


def _in_use(member: MemberSpace) -> float:
    return member.in_use_bytes / member.quota_bytes if member.quota_bytes else 0.0


def _pays(member: MemberSpace, ordered: bool, nospace: bool) -> bool:
    """Whether defragmenting this member is worth its pause, and may be done unasked."""
    if member.free_bytes < WORTH_BYTES or not (member.safe or ordered):
        return False
    free = member.free_bytes / member.size_bytes
    fullness = member.size_bytes / member.quota_bytes if member.quota_bytes else 0.0
    if nospace and not ordered:  # only what ends the alarm: who pauses may lose a lease, and gets no other
        return fullness >= DISARM_BELOW > _in_use(member) and member.rested_s > ALARM_REST_S
    if ordered or (fullness >= URGENT_AT and free >= URGENT_FREE):
        return member.rested_s > URGENT_REST_S
    if fullness >= PRESSED_AT:
        return free >= PRESSED_FREE and member.rested_s > PRESSED_REST_S
    large = member.size_bytes >= DEFRAGMENT_MIN_BYTES
    return large and free >= DEFRAGMENT_FREE and member.rested_s > DEFRAGMENT_REST_S


def _next_to_defragment(
    due: Sequence[MemberSpace], members: Sequence[MemberSpace], own_member_id: int
) -> MaintenanceDecision:
    """Followers first; then etcd's leader, once another leads; at last this coordinator's own."""
    others = sorted((m for m in due if m.member_id != own_member_id), key=lambda m: (m.raft_leader, m.member_id))
    chosen = (others or due)[0]
    heirs = [m for m in members if not m.learner and m.member_id != chosen.member_id]
    if not chosen.raft_leader or not heirs:
        return _defragment(chosen)
    waiting = frozenset(m.member_id for m in due)
    heir = min(heirs, key=lambda m: (m.member_id == own_member_id, m.member_id in waiting, m.member_id))
    return MaintenanceDecision(
        MaintenanceStep.MOVE_LEADER,
        heir.member_id,
        f"etcd's leader goes from {chosen.name} to {heir.name}: its file is next",
    )


def _defragment(member: MemberSpace) -> MaintenanceDecision:
    words = f"{member.name}: {size(member.free_bytes)} of {size(member.size_bytes)} are free"
    return MaintenanceDecision(MaintenanceStep.DEFRAGMENT, member.member_id, words)


def _judge_alarm(members: Sequence[MemberSpace]) -> MaintenanceDecision:
    full = [member for member in members if member.size_bytes >= DISARM_BELOW * member.quota_bytes]
    if not full:
        return MaintenanceDecision(MaintenanceStep.DISARM, reason="all files are below the quota again")
    worst = max(full, key=lambda member: (member.size_bytes, member.member_id))
    if not worst.safe and worst.free_bytes >= WORTH_BYTES:
        words = f"{worst.name} has an etcd that is not defragmented unasked: `cloudless cluster maintenance run`"
        return MaintenanceDecision(MaintenanceStep.WAIT, worst.member_id, words)
    return MaintenanceDecision(
        MaintenanceStep.WAIT,
        worst.member_id,
        f"{size(worst.in_use_bytes)} of {worst.name}'s {size(worst.quota_bytes)} are in use, not only by history: "
        f"{TOO_MUCH_IN_USE}",
    )


def _why(members: Sequence[MemberSpace], since: Since, nospace: bool) -> str:
    if nospace:
        return "the store takes no writes (alarm NOSPACE)"
    if since.ordered:
        return "ordered"
    fullest = max(members, key=lambda member: (_in_use(member), member.member_id))
    return f"{size(fullest.in_use_bytes)} of {fullest.name}'s {size(fullest.quota_bytes)} are in use"
