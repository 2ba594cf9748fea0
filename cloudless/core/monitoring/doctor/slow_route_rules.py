"""Report the slow routes that have no problem, and add the paths that a problem may not contain."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import replace

from cloudless.core.monitoring.doctor.facts import ClusterFacts, SlowRouteFacts
from cloudless.core.monitoring.doctor.finding import Finding
from cloudless.core.monitoring.doctor.finding_catalog import create_finding
from cloudless.core.text.control_characters import escape_controls
from cloudless.core.text.durations import format_duration


def check_slow_routes(cluster: ClusterFacts) -> Iterator[Finding]:
    problem_ids = {problem.id for problem in cluster.problems}
    for route in (route for route in cluster.slow_routes if route.problem_id not in problem_ids):
        finding = create_finding("responses-slow", route.route)
        yield replace(finding, says=route.message, evidence=tuple(_describe_paths(route)), cure=route.fix)
    if cluster.slow_route_gaps:
        yield create_finding("responses-not-checked", "", *map(escape_controls, cluster.slow_route_gaps))


def add_slow_paths(cluster: ClusterFacts, findings: Iterable[Finding]) -> list[Finding]:
    def add_paths(finding: Finding) -> Finding:
        routes = (route for route in cluster.slow_routes if finding.problem and route.problem_id == finding.problem_id)
        return replace(finding, evidence=(*finding.evidence, *(line for r in routes for line in _describe_paths(r))))

    return list(map(add_paths, findings))


def _describe_paths(route: SlowRouteFacts) -> Iterator[str]:
    for path in route.paths:
        requests = f"{path.requests} request{'s' * (path.requests != 1)}"
        yield f"{format_duration(path.total_ms / 1000)} in {requests} for {escape_controls(path.path)}"
