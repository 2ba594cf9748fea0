"""Measure how long an incident's sites and services were down.

An outage often ends before its message is due, so every coordinator remembers the recent outages. After the first
message, the incident's record has the times.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field, replace

from cloudless.core.model import NotifiedProblem
from cloudless.core.monitoring.cluster_problem import CRITICAL
from cloudless.core.monitoring.notifications.incidents import merge_sites
from cloudless.core.monitoring.problem_groups.faults import FAILED_OVER, is_node_outage, key_of
from cloudless.core.monitoring.problem_groups.grouping import DETECTION_MS, ProblemGroup
from cloudless.core.monitoring.problems.catalog import join_names
from cloudless.core.text.durations import format_duration

MEMORY_S = 300.0
GAP_MAX_S = 15.0
"""A shorter gap does not end an outage, because one problem may disappear before the next one is detected."""


@dataclass(slots=True)
class _Outage:
    """The outage of one workload. `causes` lists the keys of the groups to which it has belonged."""

    namespace: str
    since_ms: int
    first_seen_s: float
    last_seen_s: float
    causes: set[str] = field(default_factory=set)
    sites: set[str] = field(default_factory=set)


class OutageHistory:
    def __init__(self) -> None:
        self._outages: dict[str, _Outage] = {}
        self._failover_seen_s: dict[str, float] = {}
        self._now_s = 0.0

    def update(self, groups: Mapping[str, ProblemGroup], now_s: float) -> None:
        self._failover_seen_s = {key: at_s for key, at_s in self._failover_seen_s.items() if now_s - at_s < MEMORY_S}
        for cause, group in groups.items():
            if any(problem.kind == FAILED_OVER for problem in group.problems):
                self._failover_seen_s[cause] = now_s
            for problem in (problem for problem in group.problems if problem.severity == CRITICAL):
                if not problem.namespace and not problem.routes:
                    continue
                outage = self._outages.get(key_of(problem))
                if outage is None or self._now_s - outage.last_seen_s > GAP_MAX_S:
                    outage = self._outages[key_of(problem)] = _Outage(problem.namespace, problem.since_ms, now_s, now_s)
                outage.last_seen_s = now_s
                outage.causes.add(cause)
                outage.sites.update(ProblemGroup(problem).sites_down)
        self._outages = {key: outage for key, outage in self._outages.items() if now_s - outage.last_seen_s < MEMORY_S}
        self._now_s = now_s

    def add_past_outages(self, incident: NotifiedProblem, group: ProblemGroup, now_ms: int) -> NotifiedProblem:
        """Complete a new incident with the outages that preceded its first message."""
        outages = [outage for outage in self._outages.values() if _belongs_to(outage, group)]
        if not outages:
            return incident
        sites = merge_sites(group, incident.sites, *(outage.sites for outage in outages))
        since_ms = min(self._find_start_ms(outage, now_ms) for outage in outages)
        ended_ms = self._to_wall_ms(max(outage.last_seen_s for outage in outages), now_ms)
        if ended_ms == now_ms:
            return replace(incident, sites=sites, down_since_ms=since_ms)
        return replace(incident, sites=sites, down_ms=ended_ms - since_ms)

    def is_explained_by(self, incident: NotifiedProblem, group: ProblemGroup) -> bool:
        """Return whether an incident is an outage that was sent before its cause on a host was detected."""
        outage = self._outages.get(incident.key)
        if outage is None or not is_node_outage(key_of(group.root)) or key_of(group.root) not in outage.causes:
            return False
        return 0 < group.root.since_ms <= min(incident.notified_at_ms, outage.since_ms + DETECTION_MS)

    def summarize(self, group: ProblemGroup, incident: NotifiedProblem) -> str:
        """Describe the outage of a new incident if its current problems no longer show it. Otherwise, return ""."""
        if incident.down_since_ms and incident.sites and not group.sites_down:  # A site may still need its database.
            age_s = (incident.notified_at_ms - incident.down_since_ms) / 1000
            return f"{join_names(incident.sites)} went down about {format_duration(age_s)} ago"
        if not incident.down_ms:
            return ""
        keys = (key for key, outage in self._outages.items() if _belongs_to(outage, group))
        names = incident.sites or sorted(key.partition("/")[2] for key in keys)
        verb = "were" if len(names) > 1 else "was"
        return f"{join_names(names)} {verb} down for about {format_duration(incident.down_ms / 1000)}"

    def refresh(self, incident: NotifiedProblem, groups: Collection[ProblemGroup], now_ms: int) -> NotifiedProblem:
        """Record the start or the end of an outage. `groups` are the current groups of the incident."""
        keys = {incident.key, *(key_of(group.root) for group in groups)}
        if not keys.isdisjoint(self._failover_seen_s):
            incident = replace(incident, failed_over=True)
        if is_node_outage(incident.key):
            for group in groups:
                incident = replace(incident, sites=merge_sites(group, incident.sites))
        if any(outage.last_seen_s == self._now_s and outage.causes & keys for outage in self._outages.values()):
            return replace(incident, down_since_ms=incident.down_since_ms or now_ms)
        if not incident.down_since_ms:
            return incident
        return replace(incident, down_ms=incident.down_ms + max(0, now_ms - incident.down_since_ms), down_since_ms=0)

    def _find_start_ms(self, outage: _Outage, now_ms: int) -> int:
        """A problem's own start time may come from a much older cause, or from a wrong clock."""
        seen_ms = self._to_wall_ms(outage.first_seen_s, now_ms)
        return outage.since_ms if max(0, seen_ms - 2 * DETECTION_MS) < outage.since_ms < seen_ms else seen_ms

    def _to_wall_ms(self, at_s: float, now_ms: int) -> int:
        return now_ms - round((self._now_s - at_s) * 1000)


def _belongs_to(outage: _Outage, group: ProblemGroup) -> bool:
    """A host may return before its message is due. The failover is then the only remaining problem."""
    if group.root.kind == FAILED_OVER:
        return outage.namespace == group.root.namespace and any(map(is_node_outage, sorted(outage.causes)))
    return not outage.causes.isdisjoint(map(key_of, group.problems))
