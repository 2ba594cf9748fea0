"""Describe a slow route and its bottleneck, without the names of namespaces that the reader may not see."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

from cloudless.core.model import (
    Bottleneck,
    Coincidence,
    CoincidenceKind,
    ReleaseKind,
    RequestLogMode,
    Verdict,
    WorkloadRecord,
)
from cloudless.core.model.network.slow_route import TrafficRise
from cloudless.core.monitoring.problem_actions import ProblemAction
from cloudless.core.monitoring.problems.release_problems import build_rollback_action
from cloudless.core.monitoring.problems.routes.route_facts import name_of
from cloudless.core.monitoring.problems.workloads.exhausted_limits import describe_cpu_limit, describe_memory_limit
from cloudless.core.monitoring.usage_history.response_times import BUCKET_BOUNDS_MS
from cloudless.core.state.cluster_view import View
from cloudless.core.state.releases import find_project, is_compose_service
from cloudless.core.text.qualified_names import qualified

_COMPOSE_KEYS = {
    "cpu": "`cpus` (or `deploy.resources.limits.cpus`)",
    "memory": "`mem_limit` (or `deploy.resources.limits.memory`)",
}


def describe_slowness(site: str, p95_ms: float, usual_p95_ms: float) -> str:
    """`usual_p95_ms` is 0 if the route is not known to have been faster."""
    if not usual_p95_ms:
        return f"{site} is slow (95th percentile: {_format_time(p95_ms)})"
    return f"{site} has slowed down (95th percentile from {_format_time(usual_p95_ms)} to {_format_time(p95_ms)})"


def _format_time(time_ms: float) -> str:
    if time_ms >= BUCKET_BOUNDS_MS[-1]:
        return f"over {BUCKET_BOUNDS_MS[-1] / 1000:g} s"
    return f"{time_ms / 1000:.1f} s" if time_ms >= 1000 else f"{max(1, time_ms):.0f} ms"


class BottleneckDescription:
    """`record` is the routed workload. `coincidences` have no name if the reader may not see it."""

    def __init__(
        self,
        view: View,
        record: WorkloadRecord,
        bottleneck: Bottleneck,
        may_see: Callable[[str], bool],
        traffic_rise: TrafficRise | None = None,
    ) -> None:
        self._view = view
        self._record = record
        self._bottleneck = bottleneck
        self._traffic_rise = traffic_rise
        self.coincidences = [_hide_name(coincidence, may_see) for coincidence in bottleneck.coincidences]
        self._names = {coincidence.kind: coincidence.name for coincidence in self.coincidences}

    @property
    def message(self) -> str:
        unchanged = ", as before the slowdown" if self._bottleneck.is_unchanged else ""
        notes = map(self._describe_coincidence, self.coincidences)
        return "; ".join(filter(None, (self._describe_traffic(), self._describe_verdict() + unchanged, *notes)))

    @property
    def fix(self) -> str:
        steps = [self._suggest_remedy()]
        if self._traffic_rise:
            steps.append("If crawlers cause the traffic, exclude their paths in robots.txt, or block them at a CDN.")
        if CoincidenceKind.BACKUP in self._names and self._bottleneck.verdict != Verdict.UNKNOWN:
            steps.append("If this recurs with each backup, schedule the backups for a quieter time.")
        if CoincidenceKind.FIRST_COPY in self._names:
            steps.insert(0, "Wait for the first copy to finish, because later copies contain only the changes.")
        steps += [f"To undo the release, run {action}." for action in self.actions]
        return " ".join(steps)

    @property
    def actions(self) -> list[ProblemAction]:
        """A rollback undoes the coinciding release only while that release is the newest."""
        project = find_project(self._view, self._record.namespace)
        newest = project.releases[-1] if project and project.releases else None
        is_newest = newest is not None and self._names.get(CoincidenceKind.RELEASE) == str(newest.number)
        is_deployment = newest is not None and newest.kind is ReleaseKind.DEPLOYMENT
        return [build_rollback_action(self._record)] if is_newest and is_deployment else []

    def _describe_traffic(self) -> str:
        if (rise := self._traffic_rise) is None:
            return ""
        change = f"the traffic rose from {rise.usual_per_minute:,} to {rise.per_minute:,} requests per minute"
        is_private = any(route.request_log is RequestLogMode.OFF for route in self._record.spec.service.routes)
        return f"{change}, mostly for {', '.join(rise.paths)}" if rise.paths and not is_private else change

    def _describe_verdict(self) -> str:
        bottleneck, node = self._bottleneck, self._bottleneck.node_id
        role = "its possible dependency " if bottleneck.is_assumed else "its dependency "
        service = bottleneck.service if bottleneck.service == name_of(self._record) else role + bottleneck.service
        sentences: dict[str, str] = {
            Verdict.CPU_LIMIT: describe_cpu_limit(service, bottleneck.limit),
            Verdict.HOST_CPU: f"{service} is waiting for the CPU of {node}",
            Verdict.CPU_STEAL: f"{service} is waiting for CPU time that the provider of {node} withholds (steal time)",
            Verdict.MEMORY_LIMIT: describe_memory_limit(service, bottleneck.limit),
            Verdict.HOST_MEMORY: f"{service} is short of memory, because {node} has too little",
            Verdict.DISK: f"{service} is waiting for the disk of {node}",
            Verdict.NONE: "no resource is short",
        }
        return sentences.get(bottleneck.verdict, f"the bottleneck is unknown, because {self._describe_gap()}")

    def _describe_gap(self) -> str:
        service, node = self._bottleneck.service, self._bottleneck.node_id
        if not service:
            return "no replica was measured"
        if self._bottleneck.is_unsupported:
            return f"{node} cannot measure what {service} waits for"
        return f"{node} has not reported readings of {service} yet"

    def _describe_coincidence(self, coincidence: Coincidence) -> str:
        name = coincidence.name
        volume = f"volume {name}" if name else "a volume of another project"
        neighbor = f"its neighbor {name}" if name else "a service of another project"
        sentences: dict[str, str] = {
            CoincidenceKind.NEIGHBOR: f"{neighbor} is using much of it",
            CoincidenceKind.BACKUP: f"this coincides with a backup of {volume}",
            CoincidenceKind.FIRST_COPY: f"this coincides with the first copy of {volume} to its standby",
            CoincidenceKind.RELEASE: f"this started soon after release {name} of {self._record.namespace}",
        }
        return sentences.get(coincidence.kind, "")

    def _suggest_remedy(self) -> str:
        service, node = self._bottleneck.service, self._bottleneck.node_id
        workload = qualified(self._record.namespace, self._record.name)
        requests = f"`cloudless workload logs {workload} --requests --slower-than 1s`"
        causes = "Look for a slow query, a lock, a slow external service or too few workers."
        advice = "Add workers or replicas, or cache the busiest pages." if self._traffic_rise else causes
        remedies: dict[str, str] = {
            Verdict.CPU_LIMIT: f"Raise or remove {self._name_limit('cpu', service)}, and deploy it again.",
            Verdict.HOST_CPU: self._suggest_sharing("cpu", "CPUs"),
            Verdict.CPU_STEAL: f"Ask the provider of {node} for dedicated CPUs, or move {service} to another node.",
            Verdict.MEMORY_LIMIT: f"Raise {self._name_limit('memory', service)}, and deploy it again.",
            Verdict.HOST_MEMORY: self._suggest_sharing("memory", "memory"),
            Verdict.DISK: self._suggest_disk_remedy(),
            Verdict.NONE: f"{advice} Run {requests} to see the slow requests.",
        }
        return remedies.get(self._bottleneck.verdict, self._suggest_measuring())

    def _suggest_measuring(self) -> str:
        node = self._bottleneck.node_id or "the node"
        if self._bottleneck.is_unsupported:
            return f"Enable pressure stall information on {node}; see docs/guides/requests.md#readings."
        return f"Wait two minutes. If the readings are still missing, check that {node} is online and up to date."

    def _suggest_sharing(self, resource: str, hardware: str) -> str:
        node, neighbor = self._bottleneck.node_id, self._names.get(CoincidenceKind.NEIGHBOR)
        if neighbor:
            limit = self._name_limit(resource, neighbor)
            return f"Set or lower {limit}, move it to another node, or add {hardware} to {node}."
        if neighbor is not None:
            return f"Ask an admin to limit or move that service, or to add {hardware} to {node}."
        return f"Run `top` on {node} to see what uses it. Add {hardware} to {node}, or move services to another node."

    def _suggest_disk_remedy(self) -> str:
        node, neighbor = self._bottleneck.node_id, self._names.get(CoincidenceKind.NEIGHBOR)
        if neighbor is not None:
            return f"Stop {neighbor or 'that workload'} or move it to another node, or give {node} a faster disk."
        service = self._bottleneck.service
        return f"Check the disk of {node} and its provider's I/O limits, or move {service} to a faster disk."

    def _name_limit(self, resource: str, service: str) -> str:
        namespace, _, name = service.partition("/")
        workload = self._view.workloads.get((namespace, name))
        is_compose = workload is not None and is_compose_service(workload.record)
        key = _COMPOSE_KEYS[resource] if is_compose else f"`resources.limits.{resource}`"
        return f"{key} of {qualified(namespace, name)}"


def _hide_name(coincidence: Coincidence, may_see: Callable[[str], bool]) -> Coincidence:
    namespace, separator, _ = coincidence.name.partition("/")
    return replace(coincidence, name="") if separator and not may_see(namespace) else coincidence
