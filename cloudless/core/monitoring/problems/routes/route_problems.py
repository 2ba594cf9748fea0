"""List the problems of routes and published ports. A workload that was stopped or scaled to zero has none."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from cloudless.core.model import WorkloadRecord
from cloudless.core.model.node_condition import PROXY_DOWN, SHUTTING_DOWN
from cloudless.core.monitoring.cluster_problem import ClusterProblem
from cloudless.core.monitoring.problem_actions import build_action
from cloudless.core.monitoring.problems.catalog import NAMES_SHOWN_MAX, build_problem, join_names
from cloudless.core.monitoring.problems.routes.access_problems import find_access_problems
from cloudless.core.monitoring.problems.routes.backend_problems import START_GRACE_MS, BackendAnalysis
from cloudless.core.monitoring.problems.routes.certificate_problems import find_certificate_problems
from cloudless.core.monitoring.problems.routes.maintenance_problems import find_maintenance_problems
from cloudless.core.monitoring.problems.routes.route_facts import (
    RouteFacts,
    is_scaled_to_zero,
    join_urls,
    name_of,
    to_sentence,
)
from cloudless.core.network.external_access.auth_services import find_auth_outage
from cloudless.core.network.external_access.routes import HostPath, routes_of
from cloudless.core.state.cluster_view import View

_PROXY_FAILURES = frozenset({"node-offline", SHUTTING_DOWN, PROXY_DOWN, "proxy-fault"})


def find_route_problems(
    view: View,
    others: Sequence[ClusterProblem],
    now_ms: int,
    may_see: Callable[[str], bool],
    reports: Sequence[ClusterProblem] = (),
) -> list[ClusterProblem]:
    """`others` are the problems of nodes and workloads that the caller may see. `reports` come from coordinators."""
    stored = (workload.record for workload in view.workloads.values())
    exposed = (record for record in stored if record.spec.service.routes or _has_backends(record))
    records = sorted((r for r in exposed if not r.deleted_at_ms and may_see(r.namespace)), key=name_of)
    if not records or (view.cluster is not None and view.cluster.recovering):
        return []
    facts = RouteFacts(view, others, now_ms)
    routes = [entry for r in records for entry in routes_of(r) if entry.route.redirect or not is_scaled_to_zero(r)]
    no_proxy = _find_missing_proxy(facts, routes) if routes else None
    backends = (
        _find_auth_problem(facts, record) or BackendAnalysis(facts, record).find_problem()
        for record in records
        if _has_backends(record)
    )
    return [
        *filter(None, (no_proxy, *backends)),
        *find_access_problems(facts, routes, reports),
        *find_certificate_problems(facts, routes, no_proxy),
        *find_maintenance_problems(facts, may_see),
    ]


def _has_backends(record: WorkloadRecord) -> bool:
    service = record.spec.service
    is_exposed = any(not route.redirect for route in service.routes) or any(port.published for port in service.ports)
    return is_exposed and not record.spec.schedule and not is_scaled_to_zero(record)


def _find_auth_problem(facts: RouteFacts, record: WorkloadRecord) -> ClusterProblem | None:
    failing = [(entry, outage) for entry in routes_of(record) if (outage := find_auth_outage(facts.view, entry))]
    if not failing:
        return None
    outage, urls = failing[0][1], facts.list_urls(entry for entry, _ in failing)
    if facts.now_ms < (outage.workload or record).updated_at_ms + START_GRACE_MS:
        return None
    return build_problem(
        "route-failing",
        name_of(record),
        f"requests for {join_urls(urls)} fail, because {outage.message}",
        to_sentence(outage.hint),
        causes=[problem.id for problem in facts.list_problems([name_of(outage.workload)] if outage.workload else ())],
        reason="no-auth-service",
        workloads=[name_of(record)],
        routes=urls,
    )


def _find_missing_proxy(facts: RouteFacts, routes: Sequence[HostPath]) -> ClusterProblem | None:
    """A proxy that is still starting counts as working, because it reports an error if it cannot start."""
    nodes = facts.proxy_nodes
    causes = [problem for problem in facts.list_problems(node.id for node in nodes) if problem.kind in _PROXY_FAILURES]
    down = {cause.subject for cause in causes if cause.kind == PROXY_DOWN}
    if any((node.listens or node.starts_proxy) and node.id not in down for node in nodes):
        return None
    if nodes:
        names = join_names([node.id for node in nodes])
        reason, cause = "proxy-down", causes[0].message if causes else f"the proxy is not running on {names}"
        fix = f"Fix the problem on {names}. For details, run `cloudless node describe {nodes[0].id}`."
    else:
        reason, cause = "no-proxy-node", "no node is selected to run a proxy"
        fix = "Run `cloudless network get` to see the labels that select proxy nodes, and add them to a node."
    urls = facts.list_urls(routes)
    namespaces = sorted({route.workload.namespace for route in routes})[:NAMES_SHOWN_MAX]
    return build_problem(
        "route-no-proxy",
        "all",
        f"no proxy serves {join_urls(urls)}: {cause}",
        fix,
        since_ms=max((cause.since_ms for cause in causes), default=0),
        causes=[cause.id for cause in sorted(causes, key=lambda cause: -cause.since_ms)],
        reason=reason,
        nodes=[node.id for node in nodes],
        workloads=[name_of(route.workload) for route in routes],
        actions=[build_action("ingress list", namespace, arguments=f"-n {namespace}") for namespace in namespaces],
        routes=urls,
    )
