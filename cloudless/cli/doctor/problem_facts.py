"""Read the list of the cluster's problems for `cluster doctor`."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace

from cloudless.core import feature_gates
from cloudless.core.model import NodeInfo, NodeStatus, Reachability
from cloudless.core.monitoring.cluster_problem import ClusterProblem
from cloudless.core.monitoring.doctor import CoordinatorFacts
from cloudless.core.monitoring.problems.catalog import build_problem
from cloudless.core.monitoring.problems.node_contents import NodeContents
from cloudless.core.monitoring.problems.node_problems import find_node_problems
from cloudless.core.monitoring.problems.rule_guard import RULE_FAILED
from cloudless.core.state import Node
from cloudless.core.versions import has_reached, level_of, parse_version
from cloudless.rpc.codec import from_message
from cloudless.rpc.v1 import node_pb2
from cloudless.rpc.v1.cluster_pb2 import GetStatusResponse


def read_problems(statuses: Iterable[GetStatusResponse], nodes: Sequence[node_pb2.Node]) -> tuple[ClusterProblem, ...]:
    """Return the problems that the most up-to-date coordinator reports.

    A coordinator older than 0.5 sends no list. Its problems are derived from its other responses with the same rules.
    """
    status = _select_status(statuses)
    if status is None:
        return ()
    if status.cluster_problems:
        return tuple(from_message(problem, ClusterProblem) for problem in status.cluster_problems)
    return () if status.health == "unavailable" else tuple(_derive_problems(status, nodes))


def count_omitted_problems(statuses: Iterable[GetStatusResponse]) -> int:
    """Return the number of problems that exceed the size limit of the list that `read_problems` returns."""
    status = _select_status(statuses)
    return status.cluster_problems_omitted if status is not None else 0


def is_list_complete(coordinators: Iterable[CoordinatorFacts], statuses: Sequence[GetStatusResponse]) -> bool:
    """Return whether every responding coordinator checks itself and contributes to the list of problems."""
    if any(problem.kind == RULE_FAILED for status in statuses for problem in status.cluster_problems):
        return False
    return not count_omitted_problems(statuses) and all(
        coordinator.health in ("ok", "degraded")
        and has_reached(level_of(coordinator.version), feature_gates.SELF_CHECKS)
        for coordinator in coordinators
        if not coordinator.error
    )


def _select_status(statuses: Iterable[GetStatusResponse]) -> GetStatusResponse | None:
    return max(
        statuses,
        key=lambda s: (s.health != "unavailable", s.header.revision, parse_version(s.version) or ()),
        default=None,
    )


def _derive_problems(status: GetStatusResponse, nodes: Sequence[node_pb2.Node]) -> Iterator[ClusterProblem]:
    for node in nodes:
        yield from _derive_node_problems(node)
    for message in status.task_problems:
        yield build_problem("workload-degraded", "", message, "Run `cloudless workload explain NAME` to see why.")
    if status.backup_problem:
        fix = "Check the backup target, its free space and its permissions."
        yield build_problem("backup-failing", "", status.backup_problem, fix)


def _derive_node_problems(node: node_pb2.Node) -> Iterator[ClusterProblem]:
    info = replace(from_message(node.info, NodeInfo), id=node.id)
    reachability = Reachability.UNREACHABLE if node.phase == "OFFLINE" else Reachability.REACHABLE
    status = None if node.phase == "ENROLLING" else NodeStatus(reachability=reachability, since_ms=node.status.since_ms)
    contents = NodeContents(volumes=tuple(sorted(f"{volume.namespace}/{volume.name}" for volume in info.volumes)))
    return find_node_problems(Node(node.id, info=info, status=status), lambda _: contents)
