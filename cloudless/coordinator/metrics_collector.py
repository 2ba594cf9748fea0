"""Collect the values of a coordinator's metrics for a Prometheus scrape.

The metrics are declared in `observability.metrics`. Collection blocks the event loop, so it makes only one pass over
nodes and tasks and never waits.

Some values are only available on the leader: unschedulable tasks, stalled rollouts and the health of learners. Other
coordinators report 0 or partial values for them.
"""

from __future__ import annotations

import asyncio
import shutil
from collections import Counter
from collections.abc import Iterable, Mapping
from itertools import islice, zip_longest

from cloudless import __version__
from cloudless.adapters.etcd_process.supervisor import Phase
from cloudless.coordinator.components import Components
from cloudless.core.backups.state import settings_of, status_of
from cloudless.core.cluster.heartbeat_period import heartbeat_period_s
from cloudless.core.cluster.membership.member_status import MemberView, describe_health
from cloudless.core.cluster.membership.membership_queries import autopilot_of, autopilot_status_of, joins_of
from cloudless.core.cluster.membership.quorum import fault_tolerance
from cloudless.core.model import AuthorityPhase, RolloutPhase, RolloutRecord, TaskState
from cloudless.core.monitoring.cluster_problem import ClusterProblem
from cloudless.core.network.certificates.status import CertificateState, list_certificate_statuses
from cloudless.core.orchestration.status_summary import find_phase
from cloudless.core.orchestration.task_statistics import RESTARTS_MIN
from cloudless.core.orchestration.unhealthy_replicas import count_unhealthy_replicas
from cloudless.core.standbys.groups import list_volume_records
from cloudless.core.standbys.standby_status import StandbyState, list_standby_statuses
from cloudless.core.state import View
from cloudless.core.volumes.volume_lookup import uses_standbys
from cloudless.observability import tracing
from cloudless.observability.metrics import (
    COORDINATOR,
    HOSTS_MAX,
    MEMBERS_MAX,
    PROBLEM_SERIES_MAX,
    STANDBY_SERIES_MAX,
    UNHEALTHY_WORKLOADS_MAX,
    UNREPORTED,
)
from cloudless.observability.metrics_registry import Value, placeholder_sample

MISSED_HEARTBEAT_PERIODS = 2
MEMBER_TIMEOUT_S = 5.0
"""Seconds without a response after which the local etcd member is reported as down.

The member is polled every second. Until this timeout, its last reported Raft state (follower or leader) is used.
"""
_HEALTHY_STATES = ("healthy", "standby")


def collect_metrics(components: Components | None) -> Mapping[str, Value]:
    """Return the current value of every declared metric.

    Until this coordinator belongs to a cluster, all metrics are reported as unknown.
    """
    if components is None:
        return placeholder_sample(COORDINATOR)
    problems = components.problems.list_all()
    return {
        **_leadership_metrics(components),
        **_etcd_metrics(components),
        **_member_metrics(components),
        **_state_metrics(components),
        **_commit_metrics(components),
        **_node_metrics(components),
        **_task_metrics(components),
        **_rollout_metrics(components),
        **_backup_metrics(components),
        **collect_standby_metrics(components.replica.machine, components.clock.wall_ms()),
        **_route_certificate_metrics(components),
        **_disk_metrics(components),
        "problems": count_problems(problems),
        "problem_active": label_problems(problems),
        "certificate_expiry_timestamp_seconds": _certificate_expiry_times(components),
        "asyncio_tasks": float(len(asyncio.all_tasks())),
    }


def count_problems(problems: Iterable[ClusterProblem]) -> dict[tuple[str, ...], float]:
    """Count problems by kind and severity. Agents choose the kinds of conditions, so the series must be limited."""
    counts = Counter((problem.kind, problem.severity) for problem in problems)
    return {labels: float(count) for labels, count in counts.most_common(PROBLEM_SERIES_MAX)}


def label_problems(problems: Iterable[ClusterProblem]) -> dict[tuple[str, ...], float]:
    """Return one series per problem. Kinds are selected round-robin, so that the limit never hides a rare kind."""
    by_kind: dict[tuple[str, str], list[ClusterProblem]] = {}
    for problem in problems:
        by_kind.setdefault((problem.kind, problem.severity), []).append(problem)
    interleaved = (problem for row in zip_longest(*by_kind.values()) for problem in row if problem)
    return {(p.kind, p.severity, p.subject): 1.0 for p in islice(interleaved, PROBLEM_SERIES_MAX)}


def collect_standby_metrics(view: View, now_ms: int) -> dict[str, Value]:
    """Return the metrics of protected volumes. If there are too many volumes, ready standbys are omitted first."""
    ready: dict[tuple[str, ...], float] = {}
    lags_s: dict[tuple[str, ...], float] = {}
    failovers = 0.0
    if uses_standbys(view):
        failovers += sum(len(record.failovers) for record in list_volume_records(view))
        for status in sorted(list_standby_statuses(view, now_ms), key=lambda s: s.state is StandbyState.READY):
            for name in status.group.names[: STANDBY_SERIES_MAX - len(ready)]:
                ready[status.group.namespace, name] = float(status.state is StandbyState.READY)
                lags_s[status.group.namespace, name] = -1.0 if status.lag_s is None else status.lag_s
    return {
        "volume_standby_ready": ready,
        "volume_standby_lag_seconds": lags_s,
        "volume_failovers_unacknowledged": failovers,
    }


def _leadership_metrics(components: Components) -> dict[str, Value]:
    leadership, machine, status = components.leadership, components.replica.machine, components.members.status
    leader = leadership.leader()
    info_labels: tuple[str, ...] = (
        components.settings.node_id,
        __version__,
        status.version if status else "",
        machine.cluster.id if machine.cluster else "",
        f"{status.cluster_id:x}" if status else "",
    )
    return {
        "info": {info_labels: 1.0},
        "is_leader": float(leadership.leading_term > 0 and components.replica.find_leader() is not None),
        "term": float(leader.term if leader else 0),
        "candidates": float(len(machine.candidates())),
        "terms_won": float(leadership.terms_won_total),
        "leader_changes": float(leadership.leader_changes_total),
        "leaders_deposed": float(components.peers.deposed_total),
        "fence_rejections": float(leadership.counters.fenced_total),
    }


def _etcd_metrics(components: Components) -> dict[str, Value]:
    status = components.members.status
    return {
        "raft_state": _raft_state(components),
        "raft_applied_index": float(status.raft_applied_index if status else 0),
        "raft_commit_index": float(status.raft_index if status else 0),
        "raft_term": float(status.raft_term if status else 0),
        "etcd_db_bytes": float(status.db_size_bytes if status else 0),
        "etcd_db_in_use_bytes": float(status.db_in_use_bytes if status else 0),
        "etcd_quota_bytes": float(components.quota.quota_bytes),
        "etcd_alarms": _count_alarms(components),
        "quota_left_seconds": -1.0 if components.quota.hours_left is None else 3600.0 * components.quota.hours_left,
        "writes_refused": float(bool(components.quota.shortage)),
        "etcd_restarts": float(components.supervisor.state.restarts),
    }


def _raft_state(components: Components) -> float:
    status = components.members.status
    if (
        components.supervisor.state.phase is not Phase.RUNNING
        or status is None
        or components.members.status_age_s > MEMBER_TIMEOUT_S
    ):
        return 3.0
    if status.leader_id == 0:
        return 1.0
    return 2.0 if status.leader_id == status.member_id else 0.0


def _count_alarms(components: Components) -> dict[str, float]:
    kinds = Counter(alarm.kind for alarm in (components.members.status.alarms if components.members.status else ()))
    return {kind: float(kinds[kind]) for kind in ("NOSPACE", "CORRUPT")}


def _member_metrics(components: Components) -> dict[str, Value]:
    machine, status = components.replica.machine, components.members.status
    views = _list_members_with_learners(components)[:MEMBERS_MAX]
    newest = status.raft_index if status else 0
    lags = {view.label: float(max(0, newest - view.raft_index)) if view.raft_index else -1.0 for view in views}
    lag_max = autopilot_of(machine).catch_up_lag_max
    health = {view.label: describe_health(view, _lag_or_none(lags[view.label]), lag_max) for view in views}
    healthy_by_member: dict[tuple[str, ...], float] = {
        (view.label, "learner" if view.learner else "voter"): float(health[view.label] in _HEALTHY_STATES)
        for view in views
    }
    voters = [view for view in views if not view.learner]
    healthy = sum(view.healthy for view in voters)
    return {
        "voters": float(len(voters)),
        "voters_healthy": float(healthy),
        "quorum_spare": float(fault_tolerance(healthy, len(voters)) if voters else 0),
        "learners": float(len(views) - len(voters)),
        "members": {state: float(count) for state, count in Counter(health.values()).items()},
        "member_healthy": healthy_by_member,
        "member_lag_entries": lags,
        "autopilot_waits": float(len(autopilot_status_of(machine).waits)),
        "joins_waiting": float(len(joins_of(machine).keys() - components.members.names())),
        "peers_linked": float(
            sum(components.peers.linked(id) for id in machine.coordinators if id != components.settings.node_id)
        ),
    }


def _list_members_with_learners(components: Components) -> list[MemberView]:
    """Return this coordinator's view of all etcd members, including learners.

    Learners have no peer links yet, so their status comes from the leader's autopilot, which queries them directly.
    """
    polled = (
        {view.id: view for view in components.autopilot.observed_members} if components.leadership.leading_term else {}
    )
    return [polled.get(view.id, view) if view.learner else view for view in components.members.views()]


def _lag_or_none(lag: float) -> int | None:
    return None if lag < 0 else int(lag)


def _state_metrics(components: Components) -> dict[str, Value]:
    replica, status = components.replica, components.members.status
    machine = replica.machine
    return {
        "state_revision": float(machine.revision),
        "state_lag_revisions": float(max(0, status.revision - machine.revision) if status else 0),
        "state_entries": float(machine.entry_count),
        "state_staleness_seconds": replica.staleness_s if replica.loaded.is_set() else -1.0,
        "state_resets": float(replica.resets_total),
        "watch_resets": {cause.value: float(count) for cause, count in replica.watch_resets.items()},
        "state_quarantined": float(len(machine.quarantined)),
        "set_aside": float(len(components.backoff.describe())),
        "self_restarts": float(components.replica_watchdog.restarts.total),
        "state_listeners": float(replica.listener_count),
    }


def _commit_metrics(components: Components) -> dict[str, Value]:
    own, leaders = components.committer.counters, components.leadership.counters
    return {
        "commit_transactions": float(own.transactions_total),
        "commit_changes": float(own.changes_total),
        "commit_unanswered": float(own.unanswered_total + leaders.unanswered_total),
        "commit_queue_length": float(components.committer.queue_length),
        "placements": float(components.workload_scheduler.placed_total),
        "trace_spans_dropped": float(tracing.dropped_total()),
    }


def _node_metrics(components: Components) -> dict[str, Value]:
    machine, sessions = components.replica.machine, components.sessions
    silent_s, reachable, silent = components.heartbeats.heartbeat_ages_s(), 0, 0
    timeout_s = MISSED_HEARTBEAT_PERIODS * heartbeat_period_s(
        len(machine.nodes), components.settings.heartbeat_period_s
    )
    phases: Counter[str] = Counter()
    for node in machine.nodes.values():
        phases[find_phase(components.replica.machine, node.id).value] += 1
        if node.reachable:
            reachable += 1
            silent += silent_s.get(node.id, float("inf")) > timeout_s
    return {
        "agent_sessions": float(sessions.count),
        "heartbeats_missed": float(sessions.heartbeats_missed_total),
        "nodes": {phase: float(count) for phase, count in phases.items()},
        "nodes_reachable": float(reachable),
        "nodes_silent": float(silent),
    }


def _task_metrics(components: Components) -> dict[str, Value]:
    machine, counters = components.replica.machine, components.task_counters
    states: Counter[str] = Counter()
    unready = looping = 0
    for task in machine.tasks.values():
        observed = task.observed
        states[observed.state.value if observed else UNREPORTED] += 1
        if observed is not None and task.wanted:
            unready += observed.state is TaskState.RUNNING and not observed.ready
            looping += observed.state is TaskState.BACKOFF and task.crashes >= RESTARTS_MIN
    return {
        "workloads": float(len(machine.workloads)),
        "tasks": {state: float(count) for state, count in states.items()},
        "tasks_unready": float(unready),
        "tasks_crash_looping": float(looping),
        "task_restarts": float(counters.restarts_total),
        "task_failures": float(counters.failures_total),
        "task_probe_failures": float(counters.probe_failures_total),
        "tasks_unplaced": components.workload_scheduler.count_unplaced() if components.leadership.leading_term else {},
        "workload_replicas_unwell": _count_unhealthy_replicas(components) if components.leadership.leading_term else {},
    }


def _count_unhealthy_replicas(components: Components) -> dict[tuple[str, ...], float]:
    unplaced = components.workload_scheduler.unplaced_by_workload()
    counts = count_unhealthy_replicas(components.replica.machine, unplaced, components.clock.wall_ms())
    worst = sorted(counts, key=lambda ref: (-counts[ref], ref))[:UNHEALTHY_WORKLOADS_MAX]
    return {ref: float(counts[ref]) for ref in worst}


def _disk_metrics(components: Components) -> dict[str, Value]:
    try:
        usage = shutil.disk_usage(components.settings.data_dir)
    except OSError:
        return {"disk_free_bytes": -1.0, "disk_size_bytes": -1.0}
    return {"disk_free_bytes": float(usage.free), "disk_size_bytes": float(usage.total)}


def _rollout_metrics(components: Components) -> dict[str, Value]:
    phases: Counter[str] = Counter()
    stalled_ms = 0
    term, now_ms = components.leadership.leading_term, components.clock.wall_ms()
    for entry in components.replica.machine.entries_of(RolloutRecord).values():
        rollout = entry.record
        phases[rollout.phase.value] += 1
        is_active = rollout.phase in (RolloutPhase.PROGRESSING, RolloutPhase.FAILED) and not rollout.rest_from_ms
        if is_active and rollout.term == term:  # only this term's timestamps come from this leader's clock
            stalled_ms = max(stalled_ms, now_ms - rollout.progress_at_ms)
    return {
        "rollouts": {phase: float(count) for phase, count in phases.items()},
        "rollout_stalled_seconds": stalled_ms / 1000,
    }


def _backup_metrics(components: Components) -> dict[str, Value]:
    status, settings = status_of(components.replica.machine), settings_of(components.replica.machine)
    age_s = (components.clock.wall_ms() - status.last_success_at_ms) / 1000 if status.last_success_at_ms else -1.0
    return {
        "backup_age_seconds": age_s,
        "backup_interval_seconds": float(settings.interval_s if settings.enabled else 0),
        "backup_bytes": float(status.last_size_bytes),
        "backup_failures_in_a_row": float(status.failures_in_a_row),
        "backup_damaged": float(bool(status.last_error) and not status.failures_in_a_row),
    }


def _route_certificate_metrics(components: Components) -> dict[str, Value]:
    is_leader = components.leadership.leading_term
    statuses = list_certificate_statuses(components.replica.machine, components.clock.wall_ms()) if is_leader else []
    earliest = sorted((status.not_after_ms, status.host) for status in statuses if status.not_after_ms)[:HOSTS_MAX]
    return {
        "route_certificate_expiry_timestamp_seconds": {host: end_ms / 1000 for end_ms, host in earliest},
        "route_certificates_at_risk": float(sum(status.state is not CertificateState.VALID for status in statuses)),
    }


def _certificate_expiry_times(components: Components) -> dict[str, float]:
    authorities = [authority.record for authority in components.replica.machine.authorities.values()]
    ends_ms = [authority.not_after_ms for authority in authorities if authority.phase is not AuthorityPhase.RETIRING]
    own = components.credentials.validity
    return {
        "own": own.not_after_ms / 1000 if own else 0.0,
        "authority": min(ends_ms, default=0) / 1000,
    }
