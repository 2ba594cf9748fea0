"""Name the workload behind a node's memory pressure, and attribute the problems of its coordinator to that pressure.

A host that is out of memory stalls as a whole, which looks like a slow disk, network or CPU. These symptoms outlast the
condition `memory-pressure`, so the event that records its end counts too.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from dataclasses import replace

from cloudless.core.model.node_condition import MEMORY_PRESSURE, MemoryDiagnosis, NodeCondition
from cloudless.core.monitoring.cluster_problem import ClusterProblem
from cloudless.core.monitoring.problems.catalog import build_problem, join_names
from cloudless.core.state.cluster_view import View
from cloudless.core.text.control_characters import escape_controls
from cloudless.core.text.quantities import format_size

AFTEREFFECT_MS = 120_000


def describe_cleared(kind: str) -> str:
    """Return the message of the event that records the end of a node condition."""
    return f"the node no longer reports {kind}"


def find_memory_pressure(view: View, node_id: str) -> NodeCondition | None:
    """Return the condition from the node's last report, even if the node has gone offline since."""
    node = view.nodes.get(node_id)
    conditions = node.info.conditions if node is not None and node.info is not None else ()
    return next((condition for condition in conditions if condition.kind == MEMORY_PRESSURE), None)


def find_pressure_end_ms(view: View, node_id: str) -> int:
    """Return when the node's memory pressure last ended, or 0."""
    subject, message = f"node/{node_id}", describe_cleared(MEMORY_PRESSURE)
    ends = (event for event in view.events.values() if (event.subject, event.message) == (subject, message))
    return max((event.at_ms for event in ends), default=0)


def name_memory_consumers(
    view: View, problems: Sequence[ClusterProblem], may_see: Callable[[str], bool]
) -> Iterator[ClusterProblem]:
    for problem in problems:
        node = view.nodes.get(problem.subject) if problem.kind == MEMORY_PRESSURE else None
        diagnosis = next((c.memory for c in node.conditions if c.memory), None) if node is not None else None
        is_visible = diagnosis is not None and may_see(diagnosis.workload.partition("/")[0])
        yield _add_workload(problem, diagnosis) if diagnosis is not None and is_visible else problem


def _add_workload(problem: ClusterProblem, diagnosis: MemoryDiagnosis) -> ClusterProblem:
    name = escape_controls(diagnosis.workload)
    growth = f"{name} has grown by {format_size(diagnosis.growth_bytes)} to {format_size(diagnosis.size_bytes)}"
    limit = (
        f"To protect the other services, give {name} `mem_limit: {diagnosis.limit_mb}m`. " if diagnosis.limit_mb else ""
    )
    return replace(problem, message=f"{problem.message}; {growth}", fix=f"{limit}{problem.fix}")


def link_memory_shortages(
    view: View, problems: Iterable[ClusterProblem], voters: Collection[str], now_ms: int
) -> Iterator[ClusterProblem]:
    """Yield a problem for each cause that its node no longer reports, and then the problems with their causes."""
    explaining: set[str] = set()
    linked = []
    for problem in problems:
        hosts = [host for host in _list_suspects(view, problem, voters) if _was_short(view, host, now_ms)]
        explaining.update(hosts)
        linked.append(_link(problem, hosts) if hosts else problem)
    for host in sorted(explaining):
        if not (_is_online(view, host) and find_memory_pressure(view, host)):
            fix = "Run `cloudless task top` to see what uses the memory, and set memory limits for your services."
            yield build_problem(MEMORY_PRESSURE, host, f"node {host} has just run out of memory", fix, nodes=[host])
    yield from linked


def _list_suspects(view: View, problem: ClusterProblem, voters: Collection[str]) -> list[str]:
    if problem.kind == "no-leader":
        return sorted(voters)
    is_stalled = problem.kind == "coordinator-down" and _is_online(view, problem.subject)
    return [problem.subject] if is_stalled or problem.kind == "coordinator-unhealthy" else []


def _is_online(view: View, node_id: str) -> bool:
    return node_id in view.nodes and view.nodes[node_id].reachable


def _was_short(view: View, node_id: str, now_ms: int) -> bool:
    if find_memory_pressure(view, node_id):
        return True
    end_ms = find_pressure_end_ms(view, node_id)
    return end_ms > 0 and now_ms - end_ms < AFTEREFFECT_MS


def _link(problem: ClusterProblem, hosts: list[str]) -> ClusterProblem:
    causes = (*(f"{MEMORY_PRESSURE}/{host}" for host in hosts), *problem.causes)
    fix = (
        f"Free up memory on {join_names(hosts)}, because a host stalls when it runs out of memory. If the problem "
        "remains afterward, run `cloudless doctor`."
    )
    return replace(problem, causes=causes, fix=fix, actions=())
