"""Read the list of the cluster's problems for `cluster doctor`."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from cloudless.core.monitoring.cluster_problem import ClusterProblem
from cloudless.core.monitoring.doctor import CoordinatorFacts
from cloudless.core.monitoring.problems.rule_guard import RULE_FAILED
from cloudless.core.versions import parse_version
from cloudless.rpc.codec import from_message
from cloudless.rpc.v1.cluster_pb2 import GetStatusResponse


def read_problems(statuses: Iterable[GetStatusResponse]) -> tuple[ClusterProblem, ...]:
    """Return the problems that the most up-to-date coordinator reports."""
    status = _select_status(statuses)
    if status is None:
        return ()
    return tuple(from_message(problem, ClusterProblem) for problem in status.cluster_problems)


def count_omitted_problems(statuses: Iterable[GetStatusResponse]) -> int:
    """Return the number of problems that exceed the size limit of the list that `read_problems` returns."""
    status = _select_status(statuses)
    return status.cluster_problems_omitted if status is not None else 0


def is_list_complete(coordinators: Iterable[CoordinatorFacts], statuses: Sequence[GetStatusResponse]) -> bool:
    """Return whether every responding coordinator has current state and contributes to the list of problems."""
    if any(problem.kind == RULE_FAILED for status in statuses for problem in status.cluster_problems):
        return False
    return not count_omitted_problems(statuses) and all(
        coordinator.health in ("ok", "degraded") for coordinator in coordinators if not coordinator.error
    )


def _select_status(statuses: Iterable[GetStatusResponse]) -> GetStatusResponse | None:
    return max(
        statuses,
        key=lambda s: (s.health != "unavailable", s.header.revision, parse_version(s.version) or ()),
        default=None,
    )
