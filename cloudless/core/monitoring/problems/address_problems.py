"""Attribute the failures of a host to its changed IP address. Such a host needs a repair, not a replacement."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

from cloudless.core.model.node_condition import ADDRESS_CHANGED, TUNNEL_DOWN
from cloudless.core.monitoring.cluster_problem import ClusterProblem
from cloudless.core.monitoring.problems.routes.access_problems import PORT_BLOCKED

_CONSEQUENCES = frozenset(
    {"coordinator-down", "coordinator-unhealthy", "node-offline", "node-unreachable"}
    | {"tunnel-broken", TUNNEL_DOWN, PORT_BLOCKED}
)


def link_address_changes(problems: Sequence[ClusterProblem]) -> Iterator[ClusterProblem]:
    """Yield the changes first. A change that both the agent and the coordinator of a host report appears once."""
    changes: dict[str, ClusterProblem] = {}
    for problem in problems:
        if problem.kind == ADDRESS_CHANGED:
            changes.setdefault(problem.subject, problem)
    yield from changes.values()
    for problem in problems:
        hosts = (problem.subject, *problem.nodes) if problem.kind in _CONSEQUENCES else ()
        if change := next((changes[host] for host in hosts if host in changes), None):
            yield replace(problem, causes=(change.id,), fix=change.fix, actions=())
        elif problem.kind != ADDRESS_CHANGED:
            yield problem
