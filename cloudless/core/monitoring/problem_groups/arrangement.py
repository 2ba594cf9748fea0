"""Put the problems in display order, and set the fields that describe their groups and silences."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from cloudless.core.monitoring.cluster_problem import CRITICAL, ClusterProblem
from cloudless.core.monitoring.problem_groups.grouping import ProblemGroup, group_by_cause
from cloudless.core.monitoring.problem_groups.host_maintenance import match_expected_faults
from cloudless.core.monitoring.problem_groups.silences import mark_silenced, read_silences
from cloudless.core.monitoring.problems.catalog import OBJECTS_MAX, WORKLOAD_KINDS
from cloudless.core.network.external_access.node_network_status import list_nodes
from cloudless.core.network.external_access.routes import HostPath, build_url, routes_of
from cloudless.core.network.maintenance.lookup import find_switch
from cloudless.core.state.cluster_view import View


def arrange_problems(view: View, problems: Sequence[ClusterProblem], now_ms: int) -> list[ClusterProblem]:
    """Return every problem. Each root cause is followed by its consequences."""
    silences = {silence.fault: silence for silence in read_silences(view, now_ms).silences}
    silences = match_expected_faults(view, problems, silences, now_ms) | silences
    groups = group_by_cause(_add_routes(view, problems)).values()
    marked = sorted((mark_silenced(group, silences) for group in groups), key=lambda group: group.rank)
    return [problem for group in marked for problem in _flatten(group)]


def truncate_problems(problems: Sequence[ClusterProblem], limit: int) -> list[ClusterProblem]:
    """Drop consequences first, so that one large group cannot displace the other groups."""
    kept = {problem.id for problem in sorted(problems, key=lambda problem: problem.group != problem.id)[:limit]}
    return [problem for problem in problems if problem.id in kept]


def _add_routes(view: View, problems: Sequence[ClusterProblem]) -> list[ClusterProblem]:
    """Name the routes of each workload that has no ready replica."""
    unserved = {problem.id: routes for problem in problems if (routes := _list_unserved_routes(view, problem))}
    nodes = list_nodes(view, restricted=False) if unserved else []
    urls = {problem_id: tuple(build_url(route, nodes) for route in routes) for problem_id, routes in unserved.items()}
    return [replace(problem, routes=urls[problem.id]) if problem.id in urls else problem for problem in problems]


def _list_unserved_routes(view: View, problem: ClusterProblem) -> list[HostPath]:
    workload = view.workloads.get((problem.namespace, problem.subject.partition("/")[2]))
    if workload is None or problem.routes or problem.severity != CRITICAL or problem.kind not in WORKLOAD_KINDS:
        return []
    if find_switch(view, workload.record):  # Visitors see the maintenance page in either case.
        return []
    return [host_path for host_path in routes_of(workload.record) if not host_path.route.redirect][:OBJECTS_MAX]


def _flatten(group: ProblemGroup) -> list[ClusterProblem]:
    root, *related = (replace(problem, group=group.root.id) for problem in group.problems)
    return [replace(root, headline=group.headline, group_severity=group.severity), *related]
