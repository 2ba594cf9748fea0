"""Match groups of problems to incidents. An incident is a `NotifiedProblem`: it was sent, and awaits its all-clear.

An incident keeps its key when its root cause changes. Its `included` field lists the other faults that belong to it,
and a key `down:FAULT` for each outage that has been sent.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace
from itertools import accumulate

from cloudless.core.model import NotifiedProblem
from cloudless.core.model.network.slow_route import SLOWDOWN_MEMORY_MS
from cloudless.core.model.node_condition import DISK_FAILED
from cloudless.core.monitoring.cluster_problem import CRITICAL, WARNING
from cloudless.core.monitoring.notifications.messages import shorten
from cloudless.core.monitoring.notifications.node_outages import list_namespaces, outage_key_of
from cloudless.core.monitoring.problem_groups.faults import (
    DEPLOYMENT_KINDS,
    FAILED_OVER,
    OFFLINE,
    WORKLOAD,
    is_node_outage,
    is_worse,
    key_of,
)
from cloudless.core.monitoring.problem_groups.grouping import ProblemGroup
from cloudless.core.monitoring.problems.rule_guard import RULE_FAILED
from cloudless.core.monitoring.problems.slow_routes.slow_problems import ROUTE_SLOW

DOWN = "down:"
RECURRENCE_MS = 3_600_000
"""A problem that was sent as part of a node's outage counts as a new problem if it starts again after this time."""
ROLLBACK_SETTLE_MS = 600_000
"""A workload that recovers within this time after a rollback gets no separate all-clear."""
SITES_LENGTH_MAX, NAMESPACED_SITES_LENGTH_MAX = 4000, 400
"""The maximum total length of an incident's sites. It bounds the size of the delivery state."""


def match_incidents(groups: Mapping[str, ProblemGroup], incidents: Mapping[str, NotifiedProblem]) -> dict[str, str]:
    """Map the key of each group that continues an incident to the key of that incident."""
    by_fault = {key: incident for incident in incidents.values() for key in incident.included} | dict(incidents)
    matches = {}
    for key, group in groups.items():
        candidates = (by_fault[fault] for fault in map(key_of, group.problems) if fault in by_fault)
        if incident := next((other for other in candidates if _continues(group, other, groups)), None):
            matches[key] = incident.key
        elif group.root.kind == OFFLINE and (disk_key := f"{DISK_FAILED}/{group.root.subject}") in incidents:
            matches[key] = disk_key  # The repair of a disk usually needs a shutdown.
    return matches


def _continues(group: ProblemGroup, incident: NotifiedProblem, groups: Mapping[str, ProblemGroup]) -> bool:
    root, key = group.root, key_of(group.root)
    if key == incident.key:
        return True
    if is_node_outage(incident.key):
        is_recent = root.since_ms < incident.notified_at_ms + RECURRENCE_MS
        return key in incident.included and incident.key in groups and is_recent
    # A cause that is found later explains the incident. A node that fails later is a new incident.
    is_older = 0 < root.since_ms <= incident.notified_at_ms
    is_explanation = is_older or (bool(root.namespace) and incident.severity != WARNING)
    return key in incident.included or (is_explanation and not is_node_outage(key) and not incident.residual)


def list_masking_keys(key: str) -> list[str]:
    """Return the faults during which the given fault cannot be detected, so that its absence proves nothing."""
    kind, _, subject = key.partition("/")
    keys = [f"{RULE_FAILED}/", outage_key_of(key)]
    if kind.startswith(("coordinator-", "etcd-")):
        keys.append(f"coordinator-down/{subject}")
    if kind == "route-port-closed":
        keys.append(f"{WORKLOAD}/{subject}")
    return keys


def list_down_keys(group: ProblemGroup) -> list[str]:
    return [DOWN + key_of(p) for p in group.problems if p.severity == CRITICAL and not p.silenced_until_ms]


def build_incident(group: ProblemGroup, now_ms: int, existing: NotifiedProblem | None = None) -> NotifiedProblem:
    """Return the incident after a message about the group has been sent."""
    key = key_of(group.root)
    slow_since_ms = group.root.since_ms if group.root.kind == ROUTE_SLOW else 0
    incident = existing or NotifiedProblem(key=key, severity=group.severity, slow_since_ms=slow_since_ms)
    if key == incident.key:
        incident = replace(incident, summary=shorten(group.root.message))
    if is_node_outage(key):
        incident = replace(incident, namespaces=tuple(sorted(list_namespaces(group))))
        faults = [key_of(problem) for problem in group.related if not problem.causes]
    else:
        faults = [fault for fault in map(key_of, group.related) if fault.partition("/")[0] in (WORKLOAD, FAILED_OVER)]
    severity = group.severity if is_worse(group.severity, incident.severity) else incident.severity
    sites = merge_sites(group, incident.sites)
    incident = replace(incident, severity=severity, sites=sites, notified_at_ms=now_ms, residual=False)
    return include_keys(incident, [*faults, *list_down_keys(group)])


def merge_sites(group: ProblemGroup, *others: Iterable[str]) -> tuple[str, ...]:
    sites = sorted(set(group.sites_down).union(*others))
    length_max = NAMESPACED_SITES_LENGTH_MAX if group.root.namespace else SITES_LENGTH_MAX
    return tuple(site for site, length in zip(sites, accumulate(map(len, sites)), strict=True) if length <= length_max)


def include_keys(incident: NotifiedProblem, keys: Iterable[str]) -> NotifiedProblem:
    included = dict.fromkeys((*incident.included, *keys))
    return replace(incident, included=tuple(key for key in included if key != incident.key))


def needs_all_clear(incident: NotifiedProblem, others: Iterable[NotifiedProblem], now_ms: int) -> bool:
    """A rollback is never announced as resolved, and its message is the all-clear of the workloads that it restores."""
    if incident.residual or is_rollback_incident(incident):
        return False
    if incident.slow_since_ms and abs(now_ms - incident.slow_since_ms) >= SLOWDOWN_MEMORY_MS:
        return False  # The slowdown has become usual, but has not ended.
    rolled_back_at_ms = find_rollback_time_ms(incident, others)
    return rolled_back_at_ms is None or now_ms - rolled_back_at_ms > ROLLBACK_SETTLE_MS


def find_rollback_time_ms(incident: NotifiedProblem, others: Iterable[NotifiedProblem]) -> int | None:
    """Return when a rollback in a workload's namespace was sent, if that was the last news about the workload."""
    times_ms = (
        rollback.notified_at_ms
        for rollback in filter(is_rollback_incident, others)
        if incident.key.startswith(f"{WORKLOAD}/{rollback.key.split('/')[1]}/")
    )
    return max((time_ms for time_ms in times_ms if time_ms >= incident.notified_at_ms), default=None)


def is_rollback_incident(incident: NotifiedProblem) -> bool:
    return incident.key.partition("/")[0] in DEPLOYMENT_KINDS
