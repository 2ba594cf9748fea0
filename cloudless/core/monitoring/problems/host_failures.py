"""Attribute problems to the failure of a host, if their own rules cannot see that cause."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from cloudless.core.model import node_condition
from cloudless.core.model.network.service_fault import TIMEOUT
from cloudless.core.monitoring.cluster_problem import ClusterProblem
from cloudless.core.state.cluster_view import View

_DISK_SYMPTOMS = frozenset(
    {node_condition.POOL_BROKEN, node_condition.RUNTIME_DOWN, node_condition.RUNTIME_HUNG, node_condition.DISK_PRESSURE}
    | {node_condition.PROXY_DOWN, node_condition.NAME_SERVER_DOWN, node_condition.SERVICE_MAP_STALE}
    | {"coordinator-down", "coordinator-unhealthy", "etcd-restarting", "node-unreachable", "standby-download-failed"}
    | {"proxy-fault", "name-server-fault", "nftables-fault"}
)
_HOST_FAILURES = node_condition.RUNTIME_FAILURES | {node_condition.DISK_FAILED, "node-offline"}
_STALLED = "coordinator-unhealthy"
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


def link_failing_routes(view: View, problems: Sequence[ClusterProblem], now_ms: int) -> list[ClusterProblem]:
    hosts = [problem for problem in problems if problem.kind in _HOST_FAILURES or problem.kind == _STALLED]

    def link(problem: ClusterProblem) -> ClusterProblem:
        if problem.kind != "route-failing" or problem.causes:
            return problem
        return replace(problem, causes=tuple(host.id for host in hosts if _explains(view, host, problem, now_ms)))

    return list(map(link, problems))


def _explains(view: View, host: ClusterProblem, route: ClusterProblem, now_ms: int) -> bool:
    """Cover the time before a hung disk is reported, and the time after a task has left the failed host."""
    on_host = (view.tasks[task_id] for task_id in sorted(view.tasks_on(host.subject)))
    tasks = [task for task in on_host if task.desired.namespace == route.namespace]
    if host.kind == _STALLED:
        is_new_timeout = route.reason == TIMEOUT and now_ms - route.since_ms < _RECOVERY_MS
        return is_new_timeout and any(task.active and task.desired.volume_ids for task in tasks)
    has_just_left = any(now_ms - task.desired.stopped_at_ms < _RECOVERY_MS for task in tasks)
    return has_just_left and host.since_ms <= route.since_ms + _DETECTION_MS
