"""Attribute problems to the failure of a host, if their own rules cannot see that cause."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from cloudless.core.cluster_problem import ClusterProblem
from cloudless.core.model import node_condition
from cloudless.core.state.cluster_view import View

_DISK_SYMPTOMS = frozenset(
    {node_condition.POOL_BROKEN, node_condition.RUNTIME_DOWN, node_condition.RUNTIME_HUNG, node_condition.DISK_PRESSURE}
    | {node_condition.PROXY_DOWN, node_condition.NAME_SERVER_DOWN, node_condition.SERVICE_MAP_STALE}
    | {"coordinator-down", "coordinator-unhealthy", "etcd-restarting", "node-unreachable", "standby-download-failed"}
    | {"proxy-fault", "name-server-fault", "nftables-fault"}
)
_HOST_FAILURES = node_condition.RUNTIME_FAILURES | {node_condition.DISK_FAILED, "node-offline"}
_DETECTION_MS = 60_000
_RECOVERY_MS = 120_000
"""The time in which a replacement starts, its clients reconnect and the proxies notice that."""


def link_disk_failures(problems: Sequence[ClusterProblem]) -> list[ClusterProblem]:
    disks = {problem.subject: problem for problem in problems if problem.kind == node_condition.DISK_FAILED}

    def link(problem: ClusterProblem) -> ClusterProblem:
        if problem.kind not in _DISK_SYMPTOMS or (disk := disks.get(problem.subject)) is None:
            return problem
        return replace(problem, causes=(disk.id,), fix=f"Repair the disk of {disk.subject}.", actions=())

    return list(map(link, problems))


def link_recovering_routes(view: View, problems: Sequence[ClusterProblem], now_ms: int) -> list[ClusterProblem]:
    """A route is still reported as failing for a while after a task, such as its database, has left a failed host."""
    hosts = [problem for problem in problems if problem.kind in _HOST_FAILURES]

    def link(problem: ClusterProblem) -> ClusterProblem:
        if problem.kind != "route-failing" or problem.causes:
            return problem
        earlier = (host for host in hosts if host.since_ms <= problem.since_ms + _DETECTION_MS)
        causes = tuple(host.id for host in earlier if _has_just_left(view, problem.namespace, host.subject, now_ms))
        return replace(problem, causes=causes)

    return list(map(link, problems))


def _has_just_left(view: View, namespace: str, node_id: str, now_ms: int) -> bool:
    tasks = (view.tasks[task_id].desired for task_id in sorted(view.tasks_on(node_id)))
    return any(task.namespace == namespace and now_ms - task.stopped_at_ms < _RECOVERY_MS for task in tasks)
