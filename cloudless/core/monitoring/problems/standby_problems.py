"""Derive the problems of protected volumes. Volumes that are replicated together share one problem."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from datetime import UTC, datetime

from cloudless.core.model import VolumeFailover, VolumeRecord
from cloudless.core.model.node_condition import (
    DISK_FAILED,
    DISK_PRESSURE,
    POOL_BROKEN,
    POOL_FULL,
    RUNTIME_FAILURES,
    SHUTTING_DOWN,
)
from cloudless.core.monitoring.cluster_problem import IN_PROGRESS, WARNING, ClusterProblem
from cloudless.core.monitoring.problem_actions import ProblemAction, build_action
from cloudless.core.monitoring.problems.catalog import build_problem, join_names
from cloudless.core.standbys.failover import find_suspension
from cloudless.core.standbys.groups import find_directory
from cloudless.core.standbys.standby_status import StandbyState, StandbyStatus, list_standby_statuses
from cloudless.core.state.cluster_view import View, list_records
from cloudless.core.text.qualified_names import qualified
from cloudless.core.volumes.operations import VolumeRequest, find_blocking_operation
from cloudless.core.volumes.standby_state import describe_pending_failover, suggest_failover

_OUTAGES = frozenset({"node-offline", SHUTTING_DOWN, DISK_FAILED, POOL_BROKEN})
_CAUSES = _OUTAGES | {DISK_PRESSURE, POOL_FULL}
"""The kinds of node problems that can stop replication."""
_RECENT_FAILOVER_MS = 120_000
_KINDS = {
    StandbyState.PREPARING: ("volume-standby-incomplete", "{volumes} cannot fail over yet"),
    StandbyState.LAGGING: ("volume-standby-lagging", "the standby of {volumes} is too far behind"),
    StandbyState.BROKEN: ("volume-standby-broken", "the standby of {volumes} is not working"),
    StandbyState.PRIMARY_DOWN: ("volume-primary-down", "the data of {volumes} is unavailable"),
    StandbyState.FAILING_OVER: ("volume-primary-down", "the failover of {volumes} is in progress"),
}


def find_standby_problems(
    view: View, now_ms: int, may_see: Callable[[str], bool], node_problems: Sequence[ClusterProblem]
) -> Iterator[ClusterProblem]:
    for status in list_standby_statuses(view, now_ms):
        if not may_see(status.group.namespace):
            continue
        if status.state in _KINDS:
            yield _report_standby(view, status, node_problems)
        elif reason := find_suspension(view, status.group, status.lag_s or 0.0):
            yield _report_suspension(status, reason)
    groups: dict[tuple[str, tuple[VolumeFailover, ...]], list[VolumeRecord]] = {}
    for record in list_records(view, VolumeRecord):
        if record.failovers and may_see(record.namespace):
            history = tuple(replace(failover, displaced_id="") for failover in record.failovers)
            groups.setdefault((record.namespace, history), []).append(record)
    first_problems: dict[tuple[str, str], ClusterProblem] = {}
    for (namespace, history), records in groups.items():
        problem = _report_failovers(view, records, node_problems, now_ms)
        first = first_problems.setdefault((namespace, history[-1].from_node_id), problem)
        is_same_incident = first is not problem and abs(first.since_ms - problem.since_ms) < _RECENT_FAILOVER_MS
        yield replace(problem, causes=(first.id,)) if is_same_incident and not problem.causes else problem


def _report_standby(view: View, status: StandbyStatus, node_problems: Sequence[ClusterProblem]) -> ClusterProblem:
    group, (kind, summary) = status.group, _KINDS[status.state]
    volumes = [f"{group.namespace}/{name}" for name in group.names]
    causes, is_behind = _CAUSES, status.state in (StandbyState.LAGGING, StandbyState.BROKEN)
    if is_behind and find_suspension(view, group, status.lag_s or 0.0):
        # A problem is notified only together with its cause, and a full disk may have been notified long ago.
        causes, summary = _OUTAGES, f"{summary}, so automatic failover is suspended"
    failures = (problem for problem in node_problems if problem.kind in causes and problem.severity != WARNING)
    related = [problem for problem in failures if problem.subject in (group.node_id, status.node_id)]
    if status.state is StandbyState.BROKEN:
        related += [p for p in node_problems if p.kind in RUNTIME_FAILURES and p.subject == status.node_id]
    fix, actions = _suggest_fix(view, status)
    return build_problem(
        kind,
        status.subject,
        ": ".join(filter(None, (summary.format(volumes=_format_volumes(volumes)), status.message))),
        fix,
        since_ms=min((problem.since_ms for problem in related if problem.kind in _OUTAGES), default=0),
        causes=[problem.id for problem in related],
        actions=actions,
        reason=IN_PROGRESS if status.state is StandbyState.PREPARING else "",
        volumes=volumes,
    )


def _report_suspension(status: StandbyStatus, reason: str) -> ClusterProblem:
    group = status.group
    volumes = [f"{group.namespace}/{name}" for name in group.names]
    is_expected = any(find_blocking_operation(record, VolumeRequest.FAIL_OVER) for record in group.records)
    return build_problem(
        "volume-failover-suspended",
        status.subject,
        f"automatic failover of {_format_volumes(volumes)} is suspended: {reason}",
        "Wait for the operation to finish."
        if is_expected
        else "Fix the reported cause; automatic failover then resumes.",
        severity=WARNING if is_expected else "",
        reason=IN_PROGRESS if is_expected else "",
        volumes=volumes,
    )


def _suggest_fix(view: View, status: StandbyStatus) -> tuple[str, list[ProblemAction]]:
    group = status.group
    ref = group.namespace, group.names[0]
    match status.state:
        case StandbyState.LAGGING:
            action = build_action("volume protect", *ref, arguments=f"{qualified(*ref)} --max-lag DURATION")
            fix = (
                f"Check the disks of nodes {group.node_id} and {status.node_id}, and the network between them. If you "
                f"accept a larger loss, run {action}."
            )
        case StandbyState.BROKEN:
            action = build_action("volume unprotect", *ref)
            fix = (
                "Fix the reported cause; the cluster retries automatically. If you do not need a standby, run "
                f"{action}."
            )
        case StandbyState.PRIMARY_DOWN:
            if pending := describe_pending_failover(view, *ref):
                return f"{pending} You do not need to do anything.", []
            fix = f"Repair node {group.node_id} to keep all data."
            if not (failover := suggest_failover(view, *ref)):
                return fix, []
            action, fix = build_action("volume failover", *ref), f"{fix} Otherwise, {failover}."
        case _:
            action = build_action("volume get", *ref)
            fix = f"Wait, and run {action} to see the progress."
    return fix, [action]


def _report_failovers(
    view: View, records: Sequence[VolumeRecord], node_problems: Sequence[ClusterProblem], now_ms: int
) -> ClusterProblem:
    namespace, names, failovers = records[0].namespace, [record.name for record in records], records[0].failovers
    volumes = [f"{namespace}/{name}" for name in names]
    details = build_action("volume get", namespace, names[0])
    acknowledge = build_action("volume acknowledge", namespace, names[0])
    latest = failovers[-1]
    outages = (p for p in node_problems if p.kind in _OUTAGES and p.subject == latest.from_node_id)
    captured_at = datetime.fromtimestamp(latest.captured_at_ms / 1000, UTC)
    cause = f" because {latest.cause}" if latest.cause else ""
    count = f" {len(failovers)} times, most recently" if len(failovers) > 1 else ""
    location = _locate_lost_writes(view, records, details)
    return build_problem(
        "volume-failed-over",
        volumes[0],
        f"{_format_volumes(volumes)} failed over{count} from node {latest.from_node_id} to node {latest.to_node_id}"
        f"{cause}, and lost any writes after {captured_at:%Y-%m-%d %H:%M:%S} UTC",
        f"Check the application for missing writes. {location}. Then run "
        f"`cloudless volume cleanup {namespace}` to delete any old copies, or {acknowledge} to keep them.",
        actions=[details, acknowledge],
        since_ms=latest.completed_at_ms,
        causes=[outage.id for outage in outages if _has_caused(outage, latest, now_ms)],
        volumes=volumes,
    )


def _locate_lost_writes(view: View, records: Sequence[VolumeRecord], details: ProblemAction) -> str:
    failovers = [failover for record in records for failover in record.failovers]
    kept = {past.from_node_id for past in failovers if find_directory(view, past.from_node_id, past.displaced_id)}
    gone = sorted({past.from_node_id for past in failovers} - kept)
    sentences = [f"The copy on node {node_id} that contained them is no longer available" for node_id in gone]
    if kept:
        copies = "copies on nodes" if len(kept) > 1 else "copy on node"
        subject = "The other writes" if gone else "They"
        sentences.append(f"{subject} exist only in the {copies} {join_names(sorted(kept))} (see {details})")
    return ". ".join(sentences)


def _has_caused(outage: ClusterProblem, failover: VolumeFailover, now_ms: int) -> bool:
    """The start of a disk failure comes from the node's clock, which may be fast."""
    if outage.kind in (DISK_FAILED, POOL_BROKEN) and now_ms - failover.completed_at_ms < _RECENT_FAILOVER_MS:
        return True
    return outage.since_ms <= failover.completed_at_ms


def _format_volumes(volumes: Sequence[str]) -> str:
    return f"volume{'s' * (len(volumes) > 1)} {join_names(volumes)}"
