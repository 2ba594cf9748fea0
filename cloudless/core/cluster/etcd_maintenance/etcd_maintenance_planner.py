"""Plan the next etcd maintenance step: compact, defragment one member, or clear the NOSPACE alarm.

    condition                                      action
    ─────────────────────────────────────────────  ────────────────────────────────────────────────────────────
    NOSPACE alarm, and deleted workloads remain    delete their records and tasks; any other cleanup needs puts
    a member is unhealthy                          wait, so that a second member does not pause as well;
                                                   if the store is full, continue without unresponsive members
    manual request, NOSPACE alarm or high usage    compact the history once
    a database file has enough free pages          defragment one member at a time, starting with the followers
    the file belongs to the etcd leader            transfer the etcd leadership, then defragment it as a follower
    the file belongs to this coordinator           defragment it last, because the coordinator may have to step down
    NOSPACE alarm, and all files are small again   disarm the alarm; etcd would raise it again if this came earlier

etcd's periodic compaction runs independently. This module adds early compaction, for bursts of writes that fill the
store between two periodic compactions, and defragmentation, which etcd never does automatically.

A member applies no writes while it is being defragmented, and a paused etcd leader blocks the whole cluster. A member
is therefore defragmented only if a large part of its file is free. There is also a cooldown between runs, because etcd
constantly frees and reuses pages.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from enum import Enum

from cloudless.core.cluster.etcd_maintenance.free_space import FREE_SPACE_HINT
from cloudless.core.unit_formatting import size

COMPACT_AT = 0.6
"""The fraction of the quota in use that triggers an early compaction."""
DEFRAGMENT_MIN_BYTES = 64 << 20
DEFRAGMENT_FREE = 0.5
DEFRAGMENT_COOLDOWN_S = 3_600.0
HIGH_USAGE_AT = 0.7
HIGH_USAGE_FREE = 0.2
HIGH_USAGE_COOLDOWN_S = 600.0
URGENT_AT = 0.9
"""The file size, as a fraction of the quota, above which any lease grant may raise the NOSPACE alarm."""
URGENT_FREE = 0.05
URGENT_COOLDOWN_S = 60.0
RECLAIMABLE_MIN_BYTES = 256 << 10
"""A file with less free space than this is never defragmented, even on request."""
DISARM_BELOW = 0.9
COMPACT_COOLDOWN_S = 60.0
ALARM_COOLDOWN_S = 5.0
"""The cooldown between compactions, and between defragmentations of a member, during a NOSPACE alarm."""


class EtcdMaintenanceStep(Enum):
    REST = "rest"
    WAIT = "wait"
    REMOVE = "remove"
    COMPACT = "compact"
    MOVE_LEADER = "move-leader"
    DEFRAGMENT = "defragment"
    DISARM = "disarm"


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberSpace:
    """The health and database file usage of one etcd member.

    `unhealthy` describes the member's problem, and is "" if the member is healthy. `silent` means that the member does
    not respond. `safe` means that its etcd version may be defragmented automatically. `rested_s` is the time since its
    last defragmentation.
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
class EtcdMaintenanceContext:
    """The context for a maintenance decision.

    `ordered` means that an operator requested the maintenance. `compacted_s` is the time since the last compaction, and
    `written` means that the store has changed since then. `deleted` is the number of deleted workloads and tasks that
    still have records.
    """

    ordered: bool = False
    compacted_s: float = float("inf")
    written: bool = True
    deleted: int = 0


@dataclass(frozen=True, slots=True)
class EtcdMaintenanceDecision:
    """The next maintenance step.

    `member_id` is the affected member; for MOVE_LEADER, it is the new etcd leader. `reason` explains the step or the
    wait.
    """

    step: EtcdMaintenanceStep
    member_id: int = 0
    reason: str = ""


def plan_etcd_maintenance(
    members: Sequence[MemberSpace], context: EtcdMaintenanceContext, *, nospace: bool = False, own_member_id: int = 0
) -> EtcdMaintenanceDecision:
    """Return the next etcd maintenance step, such as compaction or defragmentation.

    `own_member_id` is the local member, which should not be the etcd leader if another member can be.
    """
    if nospace and context.deleted:
        return EtcdMaintenanceDecision(
            EtcdMaintenanceStep.REMOVE, reason=f"{context.deleted} records of deleted workloads"
        )
    if nospace:
        members = _without_unresponsive(members)
    needs_compaction = nospace or context.ordered or any(_quota_usage(member) >= COMPACT_AT for member in members)
    members = _with_corrected_usage(members, context)
    due = [member for member in members if _should_defragment(member, context.ordered, nospace)]
    if not needs_compaction and not due:
        return EtcdMaintenanceDecision(EtcdMaintenanceStep.REST)
    unhealthy = [member for member in members if member.unhealthy]
    if unhealthy:
        return EtcdMaintenanceDecision(
            EtcdMaintenanceStep.WAIT, unhealthy[0].member_id, f"{unhealthy[0].name} {unhealthy[0].unhealthy}"
        )
    if needs_compaction and _may_compact(context, nospace):
        return EtcdMaintenanceDecision(
            EtcdMaintenanceStep.COMPACT, reason=_compaction_reason(members, context, nospace)
        )
    if due:
        return _next_to_defragment(due, members, own_member_id)
    if nospace:
        return _plan_disarm(members)
    return EtcdMaintenanceDecision(EtcdMaintenanceStep.REST)


def _without_unresponsive(members: Sequence[MemberSpace]) -> Sequence[MemberSpace]:
    """Filter out unresponsive etcd members, provided that a majority of the members responds. Otherwise, return all
    members.

    A full store must not wait for a dead member, and a pause cannot delay any writes because the store already rejects
    them. If the dead member returns with a full file, it raises the alarm again and is then defragmented.
    """
    responding = [member for member in members if not member.silent]
    return responding if len(responding) > len(members) // 2 else members


def _with_corrected_usage(members: Sequence[MemberSpace], context: EtcdMaintenanceContext) -> Sequence[MemberSpace]:
    """Return the etcd members with outdated database usage figures replaced by the lowest figure of a healthy voter.
    The reported usage is outdated after a compaction.

    etcd accounts for the space that a compaction has freed only at the next write, and a full store accepts no writes.
    The figure is accurate on the member that received the compaction request, and on members that have been
    defragmented since. All members store the same data, so a member that appears full gets the lowest figure of the
    healthy voters.
    """
    counts = [member.in_use_bytes for member in members if not member.unhealthy and not member.learner]
    return [
        replace(member, in_use_bytes=min([member.in_use_bytes, *counts]))
        if _quota_usage(member) >= URGENT_AT and member.rested_s >= context.compacted_s
        else member
        for member in members
    ]


def _may_compact(context: EtcdMaintenanceContext, nospace: bool) -> bool:
    """Return whether enough time has passed since the last etcd compaction to compact again.

    The cooldown is shorter during an alarm, because recently deleted data takes up space until the next compaction.
    """
    if nospace and context.written:
        return context.compacted_s > ALARM_COOLDOWN_S
    return context.compacted_s > COMPACT_COOLDOWN_S


def _quota_usage(member: MemberSpace) -> float:
    return member.in_use_bytes / member.quota_bytes if member.quota_bytes else 0.0


def _should_defragment(member: MemberSpace, requested: bool, nospace: bool) -> bool:
    """Return whether an etcd member should be defragmented now. Defragmentation pauses the member, so it must be
    allowed and must free enough space.
    """
    if member.free_bytes < RECLAIMABLE_MIN_BYTES or not (member.safe or requested):
        return False
    free = member.free_bytes / member.size_bytes
    fullness = member.size_bytes / member.quota_bytes if member.quota_bytes else 0.0
    # Do only what clears the alarm: a paused member may lose its lease and cannot get a new one.
    if nospace and not requested:
        return fullness >= DISARM_BELOW > _quota_usage(member) and member.rested_s > ALARM_COOLDOWN_S
    if requested or (fullness >= URGENT_AT and free >= URGENT_FREE):
        return member.rested_s > URGENT_COOLDOWN_S
    if fullness >= HIGH_USAGE_AT:
        return free >= HIGH_USAGE_FREE and member.rested_s > HIGH_USAGE_COOLDOWN_S
    large = member.size_bytes >= DEFRAGMENT_MIN_BYTES
    return large and free >= DEFRAGMENT_FREE and member.rested_s > DEFRAGMENT_COOLDOWN_S


def _next_to_defragment(
    due: Sequence[MemberSpace], members: Sequence[MemberSpace], own_member_id: int
) -> EtcdMaintenanceDecision:
    """Choose the next member to defragment.

    Followers come first, then the etcd leader after a leadership transfer, and this coordinator's own member last.
    """
    others = sorted((m for m in due if m.member_id != own_member_id), key=lambda m: (m.raft_leader, m.member_id))
    chosen = (others or due)[0]
    candidates = [m for m in members if not m.learner and m.member_id != chosen.member_id]
    if not chosen.raft_leader or not candidates:
        return _defragment(chosen)
    waiting = frozenset(m.member_id for m in due)
    successor = min(candidates, key=lambda m: (m.member_id == own_member_id, m.member_id in waiting, m.member_id))
    return EtcdMaintenanceDecision(
        EtcdMaintenanceStep.MOVE_LEADER,
        successor.member_id,
        f"move the etcd leadership from {chosen.name} to {successor.name} before defragmenting {chosen.name}",
    )


def _defragment(member: MemberSpace) -> EtcdMaintenanceDecision:
    reason = (
        f"the database file of etcd member {member.name} is {size(member.size_bytes)}, of which "
        f"{size(member.free_bytes)} is unused"
    )
    return EtcdMaintenanceDecision(EtcdMaintenanceStep.DEFRAGMENT, member.member_id, reason)


def _plan_disarm(members: Sequence[MemberSpace]) -> EtcdMaintenanceDecision:
    full = [member for member in members if member.size_bytes >= DISARM_BELOW * member.quota_bytes]
    if not full:
        return EtcdMaintenanceDecision(
            EtcdMaintenanceStep.DISARM,
            reason="the database files of all etcd members are below the storage quota again",
        )
    worst = max(full, key=lambda member: (member.size_bytes, member.member_id))
    if not worst.safe and worst.free_bytes >= RECLAIMABLE_MIN_BYTES:
        reason = (
            f"automatic defragmentation is disabled for the etcd version on member {worst.name}; run `cloudless "
            "cluster maintenance run` to defragment the member manually"
        )
        return EtcdMaintenanceDecision(EtcdMaintenanceStep.WAIT, worst.member_id, reason)
    return EtcdMaintenanceDecision(
        EtcdMaintenanceStep.WAIT,
        worst.member_id,
        f"etcd member {worst.name} uses {size(worst.in_use_bytes)} of its {size(worst.quota_bytes)} storage quota, "
        f"and compaction cannot free enough space: {FREE_SPACE_HINT}",
    )


def _compaction_reason(members: Sequence[MemberSpace], context: EtcdMaintenanceContext, nospace: bool) -> str:
    if nospace:
        return "the cluster store is rejecting writes because of the NOSPACE alarm"
    if context.ordered:
        return "requested manually"
    fullest = max(members, key=lambda member: (_quota_usage(member), member.member_id))
    return (
        f"etcd member {fullest.name} uses {size(fullest.in_use_bytes)} of its {size(fullest.quota_bytes)} storage quota"
    )
